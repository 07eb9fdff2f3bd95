// Named volumes: on which node each has its data, and whose it is.

import { all } from "./api.js";
import { h } from "./dom.js";
import { table } from "./service.js";

export const volumes = { title: "Volumes", load, draw };

async function load() {
  const [nodes, owners, crons] = await Promise.all(["nodes", "volumes", "crons"].map((kind) => all(`/v1/${kind}`)));
  const owner = new Map(owners.map(({ spec }) => [spec.name, spec.service]));
  const places = nodes.flatMap(({ node }) => (node.facts.volumes ?? []).map((name) => ({ name, node: node.facts.hostname, state: node.state, owner: owner.get(name) })));
  return { crons: crons.map(({ spec }) => spec.name), places: places.toSorted((one, other) => one.name.localeCompare(other.name) || one.node.localeCompare(other.node)) };
}

function draw({ seen, crons, places }) {
  if (!places) return h("h1", {}, "Volumes");
  const link = (kind, name) => h("a", { href: `#/${kind}/${encodeURIComponent(name)}` }, name);
  const whose = (name) => {
    if (seen.services.some((row) => row.name === name)) return link("services", name);
    return crons.includes(name) ? link("crons", name) : `${name}, which does not run`;
  };
  const rows = places.map(({ name, node, state, owner }) => h("tr", { key: `${name} ${node}` },
    h("th", { scope: "row" }, name),
    h("td", {}, link("nodes", node)),
    h("td", {}, state === "down" ? h("span.few", {}, "its node is down") : "there"),
    h("td", {}, owner ? whose(owner) : "nobody's")));
  return [
    h("h1", {}, "Volumes"),
    h("p.lead", {}, "A replica stays with its volume. ", h("code", {}, "orchctl volume ls"), " says the same in a terminal."),
    places.length ? table(["Volume", "Node", "Data", "Belongs to"], rows) : h("p.none", {}, "None."),
  ];
}
