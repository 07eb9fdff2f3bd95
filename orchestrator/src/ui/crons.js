// Crons: when each is due, and what became of its last runs.

import { ask } from "./api.js";
import { h } from "./dom.js";
import { table } from "./service.js";
import { age, until } from "./words.js";

/// Runs that are shown of each.
const RUNS = 3;

export const crons = { title: "Crons", load: async () => ({ all: (await ask("GET", "/v1/crons")).items }), draw };

function run({ due, job: [, name] = [], state, message }) {
  return h("div", { key: `${due} ${name}` },
    age(due, (text) => `${text} ago`), ": ",
    name ? h("a", { href: `#/services/${encodeURIComponent(name)}` }, state) : state,
    message && ` (${message})`);
}

function draw({ all }) {
  if (!all) return h("h1", {}, "Crons");
  const rows = all.map(({ spec, next, runs = [] }) =>
    h("tr", { key: spec.name },
      h("th", { scope: "row" }, spec.name),
      h("td", {}, h("code", {}, spec.schedule), ` in ${spec.zone}`),
      h("td", {}, spec.suspended ? "suspended" : next ? until(next) : "never"),
      h("td.text", {}, runs.slice(-RUNS).toReversed().map(run))));
  return [
    h("h1", {}, "Crons"),
    h("p.lead", {}, "A run leads to its logs while its job is kept. ", h("code", {}, "orchctl cron inspect"), " says more."),
    all.length ? table(["Cron", "Schedule", "Next", "Last runs"], rows) : h("p.none", {}, "None."),
  ];
}
