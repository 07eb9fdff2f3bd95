#!/usr/bin/python
"""An application from its Compose files."""

import json
import time

from ansible.module_utils.basic import AnsibleModule

DOCUMENTATION = r"""
module: orch_stack
short_description: Deploy an application from its Compose files to an Orch cluster
description:
  - Calls C(orchctl stack) on the machine where the module runs, with the context that is there.
  - Supports check and diff mode.
options:
  name:
    description: The stack's name.
    type: str
    required: true
  files:
    description: Its Compose files; later ones go on top of earlier ones.
    type: list
    elements: path
  prune:
    description: Remove what the files do not declare any more; never a volume.
    type: bool
    default: false
  wait:
    description: Seconds in which its services have to be healthy, also when nothing has changed; 0 does not wait.
    type: int
    default: 1800
  context:
    description: The context of C(orchctl), in place of the current one.
    type: str
  orchctl:
    description: The program.
    type: path
    default: orchctl
  state:
    description: Whether it is to be there.
    choices: [present, absent]
    default: present
    type: str
"""

EXAMPLES = r"""
- orch.cluster.orch_stack:
    name: ispyb
    files: [compose.yaml, prod.yaml]
  delegate_to: localhost
"""

RETURN = r""" # """


def is_on_its_way(row, rows):
    service = row["service"]
    if service.get("job"):
        # As a deployment, only for one that others need.
        needs = [name for other in rows for name in other["service"]["spec"].get("needs", [])]
        return service["job"]["state"] == "running" and service["spec"]["name"] in needs
    rollout = service["rollout"] or {"state": "done"}
    if rollout["state"] == "awaiting-promotion":
        return rollout["canary"]["policy"].get("promotion") != "manual"
    return rollout["state"] in ("updating", "rolling-back") or row["healthy"] < row["wanted"]


def wait_until_healthy(module, services):
    """A deployment that is repeated has arrived no more than the first. `services` lists them by name."""
    deadline, earlier = time.monotonic() + module.params["wait"], None
    while True:
        rows = services()
        now = {name: row["service"].get("job") or row["service"]["rollout"] or {} for name, row in rows.items()}
        earlier = earlier or now
        for name, progress in now.items():
            state = progress.get("state")
            is_new = earlier.get(name, {}).get("state") not in ("failed", "rolling-back", "rolled-back")
            if state == "paused" or (is_new and state in ("failed", "rolled-back")):
                module.fail_json(msg="%s is %s: %s" % (name, state, progress.get("message", "")))
        behind = [name for name, row in rows.items() if is_on_its_way(row, rows.values())]
        if not behind:
            return
        if time.monotonic() > deadline:
            module.fail_json(msg="not as declared: %s; see orchctl why" % ", ".join(behind))
        time.sleep(1)


def main():
    module = AnsibleModule(
        argument_spec={
            "name": {"type": "str", "required": True},
            "files": {"type": "list", "elements": "path"},
            "prune": {"type": "bool", "default": False},
            "wait": {"type": "int", "default": 1800},
            "context": {"type": "str"},
            "orchctl": {"type": "path", "default": "orchctl"},
            "state": {"choices": ["present", "absent"], "default": "present"},
        },
        required_if=[("state", "present", ["files"])],
        supports_check_mode=True,
    )
    asked = module.params
    program = [asked["orchctl"]] + (["--context", asked["context"]] if asked["context"] else [])

    def stack(words):
        code, out, err = module.run_command(program + ["stack"] + words)
        if code:
            module.fail_json(msg=err.strip() or out.strip(), rc=code)
        return out

    if asked["state"] == "absent":
        is_there = asked["name"] in stack(["ls", "--quiet"]).split()
        if is_there and not module.check_mode:
            stack(["rm", asked["name"]])
        module.exit_json(changed=is_there)

    files = [word for file in asked["files"] for word in ("-c", file)]
    plan = json.loads(stack(["diff", "--json"] + files + [asked["name"]]))

    def declared():
        names = [service["name"] for service in plan["services"]]
        rows = json.loads(stack(["services", "--json", asked["name"]]))
        return {row["service"]["spec"]["name"]: row for row in rows if row["service"]["spec"]["name"] in names}

    # Secrets, configs and networks may have to stay for a rollback; they go with a later deployment.
    has_surplus = bool(plan["surplus"]["services"] or plan["surplus"]["crons"])
    result = {"changed": plan["changes"] or (asked["prune"] and has_surplus)}
    if module._diff:
        result["diff"] = {"prepared": stack(["diff"] + files + [asked["name"]])}
    if result["changed"] and not module.check_mode:
        waits = ["--timeout", "%ds" % asked["wait"]] if asked["wait"] else ["--detach"]
        stack(["deploy", "--quiet"] + waits + ["--prune"] * asked["prune"] + files + [asked["name"]])
    elif asked["wait"] and not module.check_mode:
        wait_until_healthy(module, declared)
    module.exit_json(**result)


if __name__ == "__main__":
    main()
