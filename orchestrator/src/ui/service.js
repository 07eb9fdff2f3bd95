// One service: why it is as it is, its replicas, who changed it, what it writes.

import { abort, button, promote, resume, restart, returnTo, rollBack, scale } from "./actions.js";
import { ask, path } from "./api.js";
import { h } from "./dom.js";
import { logs } from "./logs.js";
import { requestsOf, traffic } from "./traffic.js";
import { age, condition, image, job } from "./words.js";

const TAIL = 200;

export const service = { title: "Service", load, draw };

/// `ispyb`, or `ispyb/day` with curves of a day.
const parts = (of) => of.split("/");

async function load(of) {
  const [name, span = "hour"] = parts(of);
  const curves = traffic(`?service=${encodeURIComponent(name)}&span=${span}`);
  const [view, why, seen] = await Promise.all([ask("GET", path("services", name)), ask("GET", path("services", name, "why")), curves]);
  return { view, why: why.sentences, traffic: seen };
}

function draw({ of, seen, me, view, why, traffic }) {
  const [name, span] = parts(of);
  const row = seen.services.find((row) => row.name === name);
  if (!view) return h("h1", {}, name);
  const { service } = view;
  // The overview has no job that has ended.
  const may = row?.may ?? me.rights.map(({ verb }) => verb).filter((verb) => verb === "logs");
  const state = service.rollout?.state;
  const [first, ...others] = why;
  return [
    h("h1", {}, name, " ", image(service.spec.template.container.image)),
    h("p.lead", {}, first),
    row?.stack && h("p", { key: "stack" }, "Part of the stack ", h("a", { href: `#/stacks/${encodeURIComponent(row.stack)}` }, row.stack)),
    others.length > 0 && h("ul.why", { key: "why" }, others.map((line) => h("li", {}, line))),
    h("p.buttons", {},
      state === "awaiting-promotion" && may.includes("deploy") && button(promote(name), "main"),
      state === "paused" && may.includes("deploy") && button(resume(name), "main"),
      ["updating", "awaiting-promotion"].includes(state) && may.includes("rollback") && button(abort(name)),
      service.releases?.length > 1 && may.includes("rollback") && button(rollBack(name)),
      may.includes("update") && button(restart(name)),
      may.includes("scale") && service.spec.mode.replicated !== undefined && scaling(name, service.spec.mode.replicated)),
    row && replicas(name, row.replicas),
    !service.job && requestsOf(name, traffic, service.releases ?? [], span === "day"),
    releases(name, service, may),
    may.includes("logs") && h("section", { "aria-labelledby": "logs" }, h("h2", { id: "logs" }, "Logs"), logs("services", name, TAIL, `Logs of ${name}`)),
  ];
}

function scaling(name, replicas) {
  const ready = () => {
    const typed = document.getElementById("wanted");
    if (typed.reportValidity()) button(scale(name, Number(typed.value))).click();
  };
  const onkeydown = (event) => {
    if (event.key === "Enter") ready();
  };
  const field = h("input", { id: "wanted", onkeydown, type: "number", required: true, min: 0, max: 10000, value: replicas, "aria-label": "Replicas" });
  return h("span.scale", {}, field, h("button", { type: "button", title: `orchctl scale ${name}=N`, onclick: ready }, "Scale"));
}

function replicas(name, replicas) {
  const rows = replicas.map((replica) => {
    const { look, word } = condition(replica);
    return h("tr", { key: `${replica.slot} ${replica.node}` },
      h("th", { scope: "row" }, replica.slot),
      h("td", {}, replica.node ? h("a", { href: `#/nodes/${encodeURIComponent(replica.node)}` }, replica.node) : "none"),
      h("td", {}, h("span.mark", { class: look }), word),
      h("td", {}, age(replica.since)),
      h("td.number", {}, String(replica.restarts)),
      h("td.text", {}, replica.message));
  });
  return h("section", { key: "replicas", "aria-labelledby": "replicas" },
    h("h2", { id: "replicas" }, "Replicas"),
    table(["Slot", "Node", "State", "For", "Restarts", "Last word"], rows));
}

export const who = (by) => {
  if (!by || typeof by === "string") return by ?? "";
  const [kind, of] = Object.entries(by)[0];
  return `${kind} ${of.name ?? of}`;
};

function releases(name, { releases = [], template, rollout }, may) {
  const rows = releases.toReversed().map((release) =>
    h("tr", { key: release.number },
      h("th", { scope: "row" }, h("a", { href: `#/releases/${encodeURIComponent(name)}/${release.number}` }, String(release.number))),
      h("td", {}, age(release.at, (text) => `${text} ago`)),
      h("td", {}, who(release.by)),
      h("td", {}, job(release.job)),
      h("td", {}, release.number === template && rollout?.state === "updating" ? "under way" : release.result.replace("-", " ")),
      h("td.text", {}, release.message),
      h("td", {}, release.number !== template && may.includes("rollback") && button(returnTo(name, release.number), "small"))));
  return h("section", { "aria-labelledby": "history" },
    h("h2", { id: "history" }, "Releases"),
    table(["Number", "Came", "By", "Job", "Result", "Why", ""], rows));
}

export function table(heads, rows) {
  return h("div.scroll", {}, h("table", {},
    h("thead", {}, h("tr", {}, heads.map((head) => h("th", { scope: "col" }, head)))),
    h("tbody", {}, rows)));
}
