#!/usr/bin/python
"""Any object of the cluster."""

from ansible_collections.orch.cluster.plugins.module_utils.manager import ARGUMENTS, Manager, Module

DOCUMENTATION = r"""
module: orch_object
short_description: Declare or remove any object of an Orch cluster
description:
  - Networks, secrets, configs, crons, policies, freezes, users and all other kinds that C(orchctl get) lists.
  - Supports check and diff mode. The managers say beforehand what would change; secrets are never shown.
extends_documentation_fragment: [orch.cluster.manager]
options:
  kind:
    description: The kind as the HTTP API writes it, such as V(networks) or V(configs).
    type: str
    required: true
  name:
    description: The object's name.
    type: str
    required: true
  declaration:
    description: The fields that C(orchctl get KIND NAME -o yaml) shows. What is left out takes its default.
    type: dict
    default: {}
  state:
    description: Whether it is to be there.
    choices: [present, absent]
    default: present
    type: str
"""

EXAMPLES = r"""
- orch.cluster.orch_object:
    kind: configs
    name: ispyb
    declaration:
      value: "{{ lookup('ansible.builtin.file', 'ispyb.toml') }}"
"""

RETURN = r"""
replaced:
  description: Replicas that the change replaces, each with its C(slot) and C(node).
  type: list
  returned: success
"""


def secrets_of(kind, declaration):
    """What no output may repeat."""
    # Also of a kind or a login that is misspelt, and about to be refused.
    if kind.startswith("secret"):
        return texts_of([declaration.get("value"), declaration.get("value_base64")])
    if kind.startswith("registr"):
        return texts_of(declaration.get("login"))
    return []


def texts_of(value):
    """All texts within a value, but the names of users."""
    if isinstance(value, dict):
        value = [inner for field, inner in value.items() if field != "username"]
    if isinstance(value, list):
        return [text for inner in value for text in texts_of(inner)]
    return [str(value)] if value else []


def main():
    module = Module(
        argument_spec={
            **ARGUMENTS,
            "kind": {"type": "str", "required": True},
            "name": {"type": "str", "required": True},
            "declaration": {"type": "dict", "default": {}},
            "state": {"choices": ["present", "absent"], "default": "present"},
        },
        supports_check_mode=True,
    )
    asked = module.params
    module.no_log_values.update(secrets_of(asked["kind"], asked["declaration"]))
    manager, is_present = Manager(module), asked["state"] == "present"
    paths = [kind["path"] for kind in manager.ask("GET", "/v1")["kinds"]]
    if asked["kind"] not in paths:
        module.fail_json(msg="kind: there is no %s; there are %s" % (asked["kind"], ", ".join(paths)))
    module.exit_json(**manager.declare(asked["kind"], asked["name"], asked["declaration"], is_present))


if __name__ == "__main__":
    main()
