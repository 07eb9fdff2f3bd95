// Everything that a button does. Each stands for a line of `orchctl`, shows it, and asks before it does anything.

import { ask, path } from "./api.js";
import { h, show } from "./dom.js";

/// `body` may be a function that makes it when the reader has agreed.
export const act = (label, line, effect, method, where, body) => ({ label, line, effect, method, where, body });
/// `of` is the service that it changes.
const onService = (label, line, effect, of, verb, body) => ({ ...act(label, line, effect, "POST", path("services", of, verb), body), of });

export const rollBack = (name) =>
  onService("Roll back", `orchctl service rollback ${name}`, `${name} returns to the release before this one.`, name, "rollback");
export const returnTo = (name, release) =>
  onService(`Return to ${release}`, `orchctl service rollback ${name} --to ${release}`, `${name} becomes what it was in release ${release}.`, name, "rollback", { release });
export const restart = (name) =>
  onService("Restart", `orchctl service update ${name} --force`, `All replicas of ${name} are replaced, one after another as in an update.`, name, "restart");
export const scale = (name, replicas) =>
  onService("Scale", `orchctl scale ${name}=${replicas}`, `${name} gets ${replicas} replicas.`, name, "scale", { replicas });
export const promote = (name) =>
  onService("Promote", `orchctl deploy promote ${name}`, `All replicas of ${name} follow the first ones.`, name, "promote");
export const abort = (name) =>
  onService("Abort", `orchctl deploy abort ${name}`, `The release ends here, and ${name} returns to the one before it.`, name, "abort");
export const resume = (name) =>
  onService("Resume", `orchctl deploy resume ${name}`, `The release of ${name} goes on.`, name, "resume");

const node = (name, availability) => ["PUT", path("nodes", name, "availability"), { availability }];
export const drain = (name) =>
  act("Drain", `orchctl node drain ${name}`, `All replicas move from ${name} to other nodes, and it takes no new ones.`, ...node(name, "drain"));
export const pause = (name) =>
  act("Pause", `orchctl node pause ${name}`, `${name} keeps its replicas and takes no new ones.`, ...node(name, "pause"));
export const activate = (name) =>
  act("Activate", `orchctl node activate ${name}`, `${name} takes replicas again.`, ...node(name, "active"));

/// A button that shows what it stands for.
export function button(action, look = "") {
  return h("button", { key: action.line, type: "button", class: look, title: action.line, onclick: () => confirm(action) }, action.label);
}

/// Says something that is read out, until there is something else to say or another page.
export function say(text) {
  show(document.getElementById("said"), text);
}

/// What a service is at, for whoever is about to change it.
function present({ template, spec, rollout }) {
  const isBack = ["rolling-back", "rolled-back"].includes(rollout?.state);
  return h("p.present", {}, `Its newest release is ${template}, with `, h("code", {}, spec.template.container.image),
    isBack ? ". That is a way back: the release before it was given up." : ".");
}

/// Counts the questions, so that one which is late does not come over another page.
let asked = 0;

/// Takes back the question that is open, or on its way.
export function dismiss() {
  asked += 1;
  document.getElementById("ask").close();
}

async function confirm(action) {
  const dialog = document.getElementById("ask");
  const close = () => dialog.close();
  // The reader agrees to what is shown here, and not to what a colleague makes of it meanwhile.
  let service;
  const number = ++asked;
  try {
    if (action.of) ({ service } = await ask("GET", path("services", action.of)));
  } catch (error) {
    return say(error.message);
  }
  if (number !== asked) return;
  let isSent = false;
  let once = crypto.randomUUID();
  // The dialog may be closed, or ask something else, by the time of the answer.
  const isOpen = () => number === asked && dialog.open;
  async function go(event) {
    event.preventDefault();
    if (isSent) return;
    isSent = true;
    try {
      await ask(action.method, action.where, typeof action.body === "function" ? await action.body() : action.body, service?.updated, once);
      if (isOpen()) close();
      // Replicas change afterwards, and a freeze may hold that back for days.
      say(`Accepted: ${action.line}`);
      // No event tells of users or freezes.
      dispatchEvent(new Event("accepted"));
    } catch (error) {
      isSent = false;
      // Without an answer it may have been done, and pressing again must not do it twice.
      if (error.status < 500) once = crypto.randomUUID();
      if (!isOpen()) return say(`${action.line}: ${error.message}`);
      draw(error.status === 412 ? `${action.of} was changed while this was open, and nothing was done. Cancel, and look again.` : error.message);
    }
  }
  const draw = (refusal) =>
    show(
      dialog,
      h("form", { onsubmit: go },
        h("h2", { id: "ask-title" }, action.label),
        h("p", {}, action.effect),
        service && present(service),
        h("p", {}, h("code.line", {}, action.line)),
        refusal && h("p.refusal", { role: "alert" }, refusal),
        h("p.buttons", {},
          h("button.main", { type: "submit" }, action.label),
          // A key that is held down must not agree.
          h("button", { type: "button", autofocus: true, onclick: close }, "Cancel"))));
  draw();
  dialog.showModal();
}
