#!/usr/bin/python
"""A service."""

import time
from urllib.parse import quote

from ansible_collections.orch.cluster.plugins.module_utils.manager import ARGUMENTS, Manager, Module

DOCUMENTATION = r"""
module: orch_service
short_description: Declare or remove a service of an Orch cluster
description:
  - Supports check and diff mode. The managers say beforehand which replicas a change would replace.
  - It gets the newest versions of its secrets and configs, unless the declaration names others.
extends_documentation_fragment: [orch.cluster.manager]
options:
  name:
    description: The service's name.
    type: str
    required: true
  declaration:
    description:
      - The fields that C(orchctl get service NAME -o yaml) shows. What is left out takes its default.
    type: dict
    default: {}
  state:
    description: Whether it is to be there.
    choices: [present, absent]
    default: present
    type: str
  wait:
    description:
      - Seconds in which all replicas have to be healthy and the release over, a job complete, or a
        removed service gone; 0 does not wait.
    type: int
    default: 600
"""

EXAMPLES = r"""
- orch.cluster.orch_service:
    name: ispyb
    declaration:
      labels: { team: mx }
      mode: { replicated: 3 }
      template:
        container:
          image: registry.example/mx/ispyb:8.1
          resources: { memory_limit: 4GiB }
"""

RETURN = r"""
replaced:
  description: Replicas that the change replaces, each with its C(slot) and C(node).
  type: list
  returned: success
"""


def newest(declaration):
    """Asks for the present values of its secrets and configs. Otherwise a service that has gone back from
    one would count as unchanged, and run on with the old value."""
    try:
        container = declaration["template"]["container"]
        names = [kind + "/" + it["name"] for kind in ("secret", "config") for it in container.get(kind + "s") or []]
    except (AttributeError, KeyError, TypeError):
        # The managers say what is wrong with it.
        return None
    return {"newest": ",".join(names)} if names else None


def wait_until_healthy(module, manager, name, earlier):
    """Follows the release to its end. `earlier`: the service's rollout before this task."""
    deadline = time.monotonic() + module.params["wait"]
    while True:
        view = manager.ask("GET", "/v1/services/" + name)
        service = view["service"]
        rollout = service["rollout"] or {"state": "done"}
        ready = next(condition for condition in view["conditions"] if condition["type"] == "Ready")
        reasons = {ready.get("reason")} | {note.get("reason") for note in ready.get("notes", [])}
        # An earlier release may have failed, and what it went back to is what is declared now.
        is_earlier = all(rollout.get(field) == earlier.get(field) for field in ("state", "target", "started"))
        if (rollout["state"] == "rolled-back" and not is_earlier) or reasons & {"ReleasePaused", "ReplicasLeftBehind"}:
            module.fail_json(msg="the release is %s: %s" % (rollout["state"], rollout.get("message", "")))
        if "JobHasFailed" in reasons:
            module.fail_json(msg="the job has failed: " + service["job"].get("message", ""))
        degraded = next(condition for condition in view["conditions"] if condition["type"] == "Degraded")
        # People switch off workstations that run a global service.
        is_whole = degraded["status"] == "False" or service["spec"].get("mode") == "global"
        if (ready["status"] == "True" and is_whole) or "PromotionAwaited" in reasons:
            return
        if time.monotonic() > deadline:
            why = manager.ask("GET", "/v1/services/%s/why" % name)
            cause = degraded if ready["status"] == "True" else ready
            module.fail_json(msg=cause["message"], reason=cause["reason"], why=why)
        time.sleep(1)


def wait_until_gone(module, manager, name):
    """Its networks, secrets and name are free only when its containers have stopped."""
    deadline = time.monotonic() + module.params["wait"]
    while manager.ask("GET", "/v1/services/" + quote(name, safe=""), missing_ok=True):
        if time.monotonic() > deadline:
            module.fail_json(msg="it is still being removed")
        time.sleep(0.5)


def main():
    module = Module(
        argument_spec={
            **ARGUMENTS,
            "name": {"type": "str", "required": True},
            "declaration": {"type": "dict", "default": {}},
            "state": {"choices": ["present", "absent"], "default": "present"},
            "wait": {"type": "int", "default": 600},
        },
        supports_check_mode=True,
    )
    manager, name = Manager(module), module.params["name"]
    is_present = module.params["state"] == "present"
    before = manager.ask("GET", "/v1/services/" + quote(name, safe=""), missing_ok=True)
    declaration = module.params["declaration"]
    result = manager.declare("services", name, declaration, is_present, query=newest(declaration))
    if module.params["wait"] and not module.check_mode:
        if is_present:
            wait_until_healthy(module, manager, name, before and before["service"]["rollout"] or {})
        else:
            wait_until_gone(module, manager, name)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
