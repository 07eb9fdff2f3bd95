#!/usr/bin/python
"""A node."""

import time
from urllib.parse import quote

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.orch.cluster.plugins.module_utils.manager import ARGUMENTS, Manager

DOCUMENTATION = r"""
module: orch_node
short_description: Label, drain or remove a node of an Orch cluster
description:
  - Supports check and diff mode. What is not given stays as it is.
  - A machine becomes a node by C(orch-agent join), or by the role C(agent).
extends_documentation_fragment: [orch.cluster.manager]
options:
  name:
    description: The node's name or id. Of two nodes with one name the newer is changed; to remove one, give its id.
    type: str
    required: true
  labels:
    description: All labels that it is to have, in place of those that it has.
    type: dict
  availability:
    description: Whether it takes tasks; V(drain) moves those that it has.
    choices: [active, pause, drain]
    type: str
  wait:
    description: Seconds in which a node that is drained has to be empty; 0 does not wait.
    type: int
    default: 600
  node_class:
    description: How patient the managers are with it.
    choices: [server, workstation]
    type: str
  state:
    description: V(absent) forgets it; it has to be down.
    choices: [present, absent]
    default: present
    type: str
"""

EXAMPLES = r"""
- orch.cluster.orch_node:
    name: "{{ inventory_hostname }}"
    availability: drain
"""

RETURN = r""" # """

ENDED = ("completed", "failed", "rejected", "stopped", "lost")


def wait_until_empty(module, manager):
    """Whoever drains a node stops it next."""
    deadline = time.monotonic() + module.params["wait"]
    node = manager.ask("GET", "/v1/nodes/" + quote(module.params["name"], safe=""))["node"]["id"]
    while True:
        tasks = manager.ask("GET", "/v1/tasks?node=" + node)["items"]
        # Hooks that are complete, and replicas that were given up, stay on record.
        tasks = [row for row in tasks if row["task"]["observed"]["state"] not in ENDED]
        if not tasks:
            return
        if time.monotonic() > deadline:
            names = ", ".join(sorted({task["service"] for task in tasks}))
            module.fail_json(msg="the node still has tasks of " + names)
        time.sleep(1)


def main():
    module = AnsibleModule(
        argument_spec={
            **ARGUMENTS,
            "name": {"type": "str", "required": True},
            "labels": {"type": "dict"},
            "availability": {"choices": ["active", "pause", "drain"]},
            "wait": {"type": "int", "default": 600},
            "node_class": {"choices": ["server", "workstation"]},
            "state": {"choices": ["present", "absent"], "default": "present"},
        },
        supports_check_mode=True,
    )
    manager, asked = Manager(module), module.params
    if asked["state"] == "present":
        given = {"labels": asked["labels"], "availability": asked["availability"], "class": asked["node_class"]}
        given = {field: value for field, value in given.items() if value is not None}
        result = manager.amend("nodes", asked["name"], given)
        if asked["availability"] == "drain" and asked["wait"] and not module.check_mode:
            wait_until_empty(module, manager)
    else:
        result = manager.declare("nodes", asked["name"], {}, present=False)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
