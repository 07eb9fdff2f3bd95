// What came with one set of Compose files.

import { ask } from "./api.js";
import { h } from "./dom.js";
import { serve } from "./overview.js";
import { table } from "./service.js";
import { age, image } from "./words.js";

export const stack = { title: "Stack", load, draw };

const KINDS = ["networks", "secrets", "configs"];

async function load(name) {
  const label = encodeURIComponent(`com.docker.stack.namespace=${name}`);
  const lists = await Promise.all(KINDS.map((kind) => ask("GET", `/v1/${kind}?label=${label}`)));
  return { parts: lists.map(({ items }) => items.map((item) => (item.network ?? item).spec.name)) };
}

function draw({ of: name, seen, parts = [] }) {
  const own = seen.services.filter((row) => row.stack === name);
  const rows = own.map((row) => {
    const last = seen.releases.find((release) => release.service === row.name);
    return h("tr", { key: row.name },
      h("th", { scope: "row" }, h("a", { href: `#/services/${encodeURIComponent(row.name)}` }, row.name)),
      h("td", serve(row), `${row.healthy}/${row.wanted}`),
      h("td", {}, image(row.image)),
      h("td", {}, last && age(last.at, (text) => `release ${last.number}, ${text} ago`)));
  });
  return [
    h("h1", {}, name, " ", h("small", {}, "stack")),
    h("p.lead", {}, !own.length ? "It has no services." : own.every((row) => !row.level) ? "All of it serves." : "Not all of it serves."),
    h("p", {}, h("code", {}, `orchctl stack rollback ${name}`), " returns all of it to what it was before the last deployment."),
    table(["Service", "Serve", "Image", "Last release"], rows),
    h("dl", {}, KINDS.map((kind, at) => parts[at]?.length > 0 && h("div", {}, h("dt", {}, kind[0].toUpperCase() + kind.slice(1)), h("dd", {}, parts[at].join(", "))))),
  ];
}
