// Who may do what, and who is let in no more.

import { act, button } from "./actions.js";
import { all, ask, path } from "./api.js";
import { h } from "./dom.js";
import { table } from "./service.js";
import { age } from "./words.js";

export const users = { title: "Users", load: async () => ({ people: await all("/v1/users") }), draw };

/// The user as it is when the reader agrees: its roles may have changed since the page was drawn.
async function declared(name, disabled) {
  const { roles, life } = (await ask("GET", path("users", name))).spec;
  return { roles, life, disabled };
}

const letIn = ({ name }, disabled) =>
  act(disabled ? "Disable" : "Enable", `orchctl user update ${name} --${disabled ? "disable" : "enable"}`,
    disabled ? `Every request of ${name} is refused at once.` : `${name} may do again what the roles say.`, "PUT", path("users", name), () => declared(name, disabled));

function draw({ people, me }) {
  if (!people) return h("h1", {}, "Users");
  const mayChange = me.rights.some(({ verb, extent }) => verb === "users" && extent === "all");
  const rows = people.map(({ spec, disabled, created, origin }) =>
    h("tr", { key: spec.name, class: disabled ? "refused" : "" },
      h("th", { scope: "row" }, spec.name),
      h("td.text", {}, spec.roles.join(", ")),
      h("td", {}, disabled ? "disabled" : origin ? "by login" : "made by an admin"),
      h("td", {}, age(created, (text) => `${text} ago`)),
      h("td", {}, mayChange && `user ${spec.name}` !== me.identity && button(letIn(spec, !disabled), "small"))));
  return [
    h("h1", {}, "Users"),
    h("p.lead", {}, "Whoever has a certificate of their own. ", h("code", {}, "orchctl user create"), " makes more."),
    people.length ? table(["Name", "Roles", "State", "Since", ""], rows) : h("p.none", {}, "None yet."),
  ];
}
