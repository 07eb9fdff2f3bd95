"""The managers' HTTP API, and the one way of all modules to make a declaration true."""

import json
import os
import time
from urllib.error import HTTPError
from urllib.parse import quote, urlencode

from ansible.module_utils.basic import AnsibleModule, env_fallback
from ansible.module_utils.urls import open_url

ARGUMENTS = {
    "manager": {"type": "str", "fallback": (env_fallback, ["DOCKER_HOST"])},
    "certificates": {"type": "path", "fallback": (env_fallback, ["DOCKER_CERT_PATH"])},
    "socket": {"type": "path"},
}
# The reasons for which an object is not found, and the kinds that an earlier task may make.
MISSING = ("ReferenceMissing", "NotFound", "NotInList")
AWAITED = ("secret", "config", "network", "node", "nodes")
# A manager that does not lead asks the leader; during an election nobody answers for some tenths of a second.
ATTEMPTS = 10


class Module(AnsibleModule):
    """Writes nothing to the system's log: Ansible would put the whole declaration there, with the
    value of a secret, before a module can name what is secret in it."""

    def log(self, msg, log_args=None):
        pass


class Changed(Exception):
    """Somebody has changed an object since it was read."""


class Manager:
    def __init__(self, module):
        self.module = module
        place = module.params["certificates"] or ""
        if module.params["socket"]:
            self.addresses = ["http://orch"]
            self.how = {"unix_socket": module.params["socket"]}
        elif module.params["manager"] and place:
            named = module.params["manager"].split(",")
            self.addresses = ["https://" + name.strip().split("://")[-1] for name in named]
            self.how = {
                "ca_path": os.path.join(place, "ca.pem"),
                "client_cert": os.path.join(place, "cert.pem"),
                "client_key": os.path.join(place, "key.pem"),
            }
        else:
            module.fail_json(msg="manager and certificates are needed, or socket")
        self.etag = None

    def ask(self, method, path, body=None, missing_ok=False, expected=None):
        """The answer, whose ETag is kept; None for what is not there, where that is fine. Raises
        Changed unless the object still has the ETag that is expected."""
        headers = {"If-Match": expected} if expected else {}
        data = None if body is None else json.dumps(body)
        why = ""
        for attempt in range(ATTEMPTS):
            address = self.addresses[attempt % len(self.addresses)]
            try:
                answer = open_url(address + path, data=data, method=method, headers=headers, timeout=30, **self.how)
                self.etag = answer.headers.get("ETag")
                return json.loads(answer.read() or "{}")
            except HTTPError as error:
                if error.code == 404 and missing_ok:
                    return None
                if error.code == 412:
                    raise Changed() from error
                problem = read_problem(error)
                why = problem["detail"]
                if self.module.check_mode and names_what_is_missing(problem):
                    # An earlier task of the play would have made it.
                    self.module.warn("not checked: " + why)
                    self.module.exit_json(changed=True, replaced=[])
                if error.code != 503:
                    self.module.fail_json(msg=why, code=problem.get("code"), reason=problem.get("reason"), problems=problem.get("problems"))
            except OSError as error:
                why = "%s: %s" % (address, error)
            time.sleep(0.5)
        self.module.fail_json(msg="no manager answers: " + why)

    def amend(self, kind, name, fields):
        """Declares these fields, and leaves the others as they are, whoever changes them meanwhile."""
        for _ in range(ATTEMPTS):
            present = self.ask("GET", "/v1/%s/%s?spec=true" % (kind, quote(name, safe="")))
            # It may have been asked for by its id.
            present["name"] = name
            try:
                return self.declare(kind, name, {**present, **fields}, expected=self.etag)
            except Changed:
                time.sleep(0.5)
        self.module.fail_json(msg="%s is changed by somebody else again and again" % name)

    def declare(self, kind, name, declaration, present=True, expected=None, query=None):
        """Makes a declaration true, or removes what it declared. Says what that changed, as modules return it.
        `query`: parameters of the PUT."""
        path = "/v1/%s/%s" % (kind, quote(name, safe=""))
        if not present:
            if self.ask("GET", path, missing_ok=True) is None:
                return {"changed": False}
            foreseen = self.ask("DELETE", path + "?dry-run=true")
        else:
            dry_run = urlencode({**(query or {}), "dry-run": "true"})
            foreseen = self.ask("PUT", path + "?" + dry_run, declaration, expected=expected)
            path += "?" + urlencode(query) if query else ""
        changed = foreseen["change"] != "unchanged"
        if changed and not self.module.check_mode:
            self.ask("PUT" if present else "DELETE", path, declaration if present else None, expected=expected)
        result = {"changed": changed, "replaced": foreseen["replaced"]}
        if self.module._diff:
            before, after = foreseen["before"], foreseen["after"]
            result["diff"] = {"before": before or {}, "after": after or {}}
        return result


def names_what_is_missing(problem):
    """Whether all that is wrong with a declaration is that a secret, config, network or node is not there."""
    wrong = problem.get("problems") or [problem]
    return all(one.get("reason") in MISSING and one.get("metadata", {}).get("kind", "node") in AWAITED for one in wrong)


def read_problem(error):
    text = error.read()
    try:
        problem = json.loads(text)
        wrong = ["%s: %s" % (one["path"], one["message"]) for one in problem.get("problems") or []]
        # A single one is the detail already.
        problem["detail"] = "; ".join([problem["detail"]] + (wrong if len(wrong) > 1 else []))
        return problem
    except (ValueError, KeyError, TypeError):
        return {"detail": "HTTP %s: %s" % (error.code, text.decode("utf-8", "replace")[:500])}
