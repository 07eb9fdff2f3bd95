// Everything that a button does. Each stands for a line of `orchctl`, shows it, and asks before it does anything.

import { ask, path } from "./api.js";
import { h, show } from "./dom.js";

/// `body` may be a function that makes it when the reader has agreed.
export const act = (label, line, effect, method, where, body) => ({ label, line, effect, method, where, body });
const service = (name, verb) => path("services", name, verb);

export const rollBack = (name) =>
  act("Roll back", `orchctl service rollback ${name}`, `${name} returns to the release before this one.`, "POST", service(name, "rollback"));
export const returnTo = (name, release) =>
  act(`Return to ${release}`, `orchctl service rollback ${name} --to ${release}`, `${name} becomes what it was in release ${release}.`, "POST", service(name, "rollback"), { release });
export const restart = (name) =>
  act("Restart", `orchctl service update ${name} --force`, `All replicas of ${name} are replaced, one after another as in an update.`, "POST", service(name, "restart"));
export const scale = (name, replicas) =>
  act("Scale", `orchctl scale ${name}=${replicas}`, `${name} gets ${replicas} replicas.`, "POST", service(name, "scale"), { replicas });
export const promote = (name) =>
  act("Promote", `orchctl deploy promote ${name}`, `All replicas of ${name} follow the first ones.`, "POST", service(name, "promote"));
export const abort = (name) =>
  act("Abort", `orchctl deploy abort ${name}`, `The release ends here, and ${name} returns to the one before it.`, "POST", service(name, "abort"));
export const resume = (name) =>
  act("Resume", `orchctl deploy resume ${name}`, `The release of ${name} goes on.`, "POST", service(name, "resume"));

const node = (name, availability) => ["PUT", path("nodes", name, "availability"), { availability }];
export const drain = (name) =>
  act("Drain", `orchctl node drain ${name}`, `All replicas move from ${name} to other nodes, and it takes no new ones.`, ...node(name, "drain"));
export const pause = (name) =>
  act("Pause", `orchctl node pause ${name}`, `${name} keeps its replicas and takes no new ones.`, ...node(name, "pause"));
export const activate = (name) =>
  act("Activate", `orchctl node activate ${name}`, `${name} takes replicas again.`, ...node(name, "active"));

/// A button that shows what it stands for.
export function button(action, look = "") {
  return h("button", { type: "button", class: look, title: action.line, onclick: () => confirm(action) }, action.label);
}

/// Says something that is read out, until there is something else to say.
export function say(text) {
  show(document.getElementById("said"), text);
}

function confirm(action) {
  const dialog = document.getElementById("ask");
  const close = () => dialog.close();
  async function go(event) {
    event.preventDefault();
    try {
      await ask(action.method, action.where, typeof action.body === "function" ? await action.body() : action.body);
      close();
      // Replicas change afterwards, and a freeze may hold that back for days.
      say(`Accepted: ${action.line}`);
    } catch (error) {
      draw(error.message);
    }
  }
  const draw = (refusal) =>
    show(
      dialog,
      h("form", { onsubmit: go },
        h("h2", { id: "ask-title" }, action.label),
        h("p", {}, action.effect),
        h("p", {}, h("code.line", {}, action.line)),
        refusal && h("p.refusal", { role: "alert" }, refusal),
        h("p.buttons", {},
          h("button.main", { type: "submit" }, action.label),
          h("button", { type: "button", onclick: close }, "Cancel"))));
  draw();
  dialog.showModal();
}
