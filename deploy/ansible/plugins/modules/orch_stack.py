#!/usr/bin/python
"""An application from its Compose files."""

import json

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

    # Secrets, configs and networks may have to stay for a rollback; they go with a later deployment.
    has_surplus = bool(plan["surplus"]["services"] or plan["surplus"]["crons"])
    result = {"changed": plan["changes"] or (asked["prune"] and has_surplus)}
    if module._diff:
        result["diff"] = {"prepared": stack(["diff"] + files + [asked["name"]])}
    # A deployment that is repeated changes nothing, and waits for what has not arrived.
    if (result["changed"] or asked["wait"]) and not module.check_mode:
        waits = ["--timeout", "%ds" % asked["wait"]] if asked["wait"] else ["--detach"]
        prunes = ["--prune"] if asked["prune"] and result["changed"] else []
        stack(["deploy", "--quiet"] + waits + prunes + files + [asked["name"]])
    module.exit_json(**result)


if __name__ == "__main__":
    main()
