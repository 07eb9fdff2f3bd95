// The first page: what is wrong, since when and why; what is being released; what runs where.

import { abort, activate, button, promote, resume, rollBack } from "./actions.js";
import { h } from "./dom.js";
import { logs } from "./logs.js";
import { requests, traffic } from "./traffic.js";
import { age, condition, count, image, job, now, span, until } from "./words.js";

/// Log lines below a problem, and for how many of them.
const LINES = 5;
const WITH_LINES = 3;
/// With more, cells stand beside their service's name, without a column for each node.
const MOST_NODES = 40;
const MOST_SERVICES = 60;
/// With more nodes, their names stand upright.
const FLAT = 8;

export const overview = { title: "Overview", load: async () => ({ traffic: await traffic() }), draw };

function draw({ seen, me, traffic }) {
  return [
    h("h1.summary", { class: seen.level ?? "well", "aria-live": "polite" }, seen.summary),
    h("div.columns", {}, h("div", {}, problems(seen, me), h("div.beside", {}, places(seen), requests(traffic, seen.releases))), releases(seen)),
  ];
}

const link = (kind, name, text = name) => h("a", { href: `#/${kind}/${encodeURIComponent(name)}` }, text);

function problems({ problems, services, nodes, releases }, me) {
  const cards = problems.map((problem, place) => {
    const { kind, name, level, summary, since, restarts, reasons } = problem;
    const service = services.find((row) => row.name === name && (kind === "service" || kind === "job"));
    const node = kind === "node" && nodes.find((row) => row.name === name);
    // Most that breaks was changed before.
    const came = service && releases.find((release) => release.service === name && release.number > 1);
    const showsLines = me.identity && problem.logs && place < WITH_LINES && service?.may.includes("logs");
    return h("li.problem", { key: `${kind} ${name}`, class: level },
      h("h3", {}, service ? link("services", name) : node ? link("nodes", name) : kind === "cron" ? link("crons", name) : kind === "job" ? link("services", name) : name, h("small", {}, service ? "" : kind), age(since, (text) => `for ${text}${restarts ? `, ${count(restarts, "restart")}` : ""}`)),
      h("p", {}, summary),
      came && h("p.came", {}, `Release ${came.number} came `, age(came.at, (text) => `${text} ago`), came.by && ` by ${came.by}`),
      reasons.length > 1 && h("details", {}, h("summary", {}, count(reasons.length, "reason")),
        h("ul", {}, reasons.map(({ what, why, since }) => h("li", {}, `${what}: ${why} `, age(since, (text) => `(${text})`))))),
      showsLines && logs("tasks", problem.logs, LINES, `Last lines of ${problem.logs}`),
      remedy(service, node, releases, problems));
  });
  return h("section", { "aria-labelledby": "problems" },
    h("h2", { id: "problems" }, "Needs a person"),
    cards.length ? h("ul.problems", {}, cards) : h("p.none", {}, "Nothing does."));
}

/// The one thing that most likely helps, if the reader may do it.
function remedy(service, node, releases, problems) {
  if (node?.availability === "drain" && node.may.includes("drain")) return h("p.buttons", {}, button(activate(node.name)));
  if (!service) return null;
  const release = releases.find((release) => release.service === service.name && release.state);
  const buttons = [];
  if (release?.state === "awaiting-promotion" && service.may.includes("deploy")) buttons.push(button(promote(service.name), "main"));
  if (release?.result === "paused" && service.may.includes("deploy")) buttons.push(button(resume(service.name)));
  const hasBadNode = (replica) => replica.state === "lost" || problems.some(({ kind, name }) => kind === "node" && name === replica.node);
  const fails = (replica) => !["lost", "pending"].includes(replica.state) && !replica.standby && !replica.engine_down && condition(replica).look !== "good";
  const isOfNode = release?.result === "done" && service.replicas.some(hasBadNode) && !service.replicas.some(fails);
  // What came with a release goes with it.
  if (release?.number > 1 && !isOfNode && !["rolled-back", "rolling-back"].includes(release.state) && service.may.includes("rollback")) buttons.push(button(rollBack(service.name), buttons.length ? "" : "main"));
  return buttons.length ? h("p.buttons", {}, buttons) : null;
}

const RESULTS = { running: "under way", done: "done", "rolled-back": "rolled back", paused: "paused", aborted: "aborted", superseded: "replaced" };
const STATES = { "awaiting-promotion": "first replicas are good", "rolling-back": "returns" };

function releases({ releases, services }) {
  const rows = releases.map((release) => {
    const { service, number, result, state, message, by, at, replicas } = release;
    const may = services.find(({ name }) => name === service)?.may ?? [];
    const runs = result === "running";
    const [moved, all] = replicas ?? [0, 0];
    return h("li.release", { key: `${service} ${number}`, class: result },
      h("h3", {}, link("services", service), image(release.image), h("span.result", {}, (runs && STATES[state]) || (message === "created" && result === "done" ? message : RESULTS[result]))),
      h("p", {}, `release ${number}`, by && ` by ${by}`, release.job && [", ", job(release.job)], ", ", age(at, (text) => `${text} ago`),
        runs && all > 0 && `, ${moved} of ${all} replicas`),
      runs && all > 0 && h("progress", { value: moved, max: all, "aria-label": `${moved} of ${all} replicas run release ${number}` }),
      message && result !== "done" && h("p.why", {}, message),
      runs && h("p.buttons", {},
        state === "awaiting-promotion" && may.includes("deploy") && button(promote(service), "main"),
        state !== "rolling-back" && may.includes("rollback") && number > 1 && button(abort(service))));
  });
  return h("section", { "aria-labelledby": "releases" },
    h("h2", { id: "releases" }, "Releases since yesterday"),
    rows.length ? h("ul.releases", {}, rows) : h("p.none", {}, "None."));
}

function places({ services, nodes }) {
  const used = new Set(services.flatMap(({ replicas }) => replicas.map(({ node }) => node)));
  const columns = nodes.filter((node) => used.has(node.name) || node.state === "down" || node.frozen || node.outdated || node.availability !== "active");
  const homeless = used.has("") ? [{ name: "", state: "ready", availability: "active" }] : [];
  const all = [...columns, ...homeless];
  const frozen = nodes.filter((node) => node.frozen);
  const outdated = nodes.filter((node) => node.outdated);
  return h("section", { "aria-labelledby": "places" },
    h("h2", { id: "places" }, "What runs where"),
    frozen.length > 0 && h("p.frozen-note", {}, h("span.swatch"), frozen.length > 3 ? count(frozen.length, "node") : frozen.map(({ name }) => name).join(", "),
      ` left alone until ${until(Math.max(...frozen.map(({ frozen }) => frozen[0])))}: ${frozen[0].frozen[1]}`),
    outdated.length > 0 && h("p", {}, "No new replicas go to outdated nodes: ", outdated.length > 3 ? count(outdated.length, "node") : outdated.map(({ name }) => name).join(", "),
      ". Run ", h("code", {}, "orchctl upgrade"), "."),
    services.length === 0 ? h("p.none", {}, "Nothing yet. ", h("code", {}, "orchctl service create --name web IMAGE"))
      : all.length > MOST_NODES || services.length > MOST_SERVICES ? list(services, nodes) : grid(services, all));
}

export const serve = ({ level }) => ({ class: `serve ${level ? "few" : ""}` });

function grid(services, nodes) {
  return h("div.scroll", { tabindex: 0, role: "region", "aria-labelledby": "places" }, h("table.grid", { class: nodes.length > FLAT ? "upright" : "" },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, "Service"), h("th", { scope: "col" }, "Serve"),
      nodes.map((node) => h("th", { scope: "col", class: looks(node), title: told(node) }, h("span", {}, node.name ? link("nodes", node.name) : "no node"))))),
    h("tbody", {}, services.map((row) => h("tr", { key: row.name },
      h("th", { scope: "row" }, link("services", row.name)),
      h("td", serve(row), `${row.healthy}/${row.wanted}`),
      nodes.map((node) => h("td", { class: looks(node) }, row.replicas.filter((replica) => replica.node === node.name).map((replica) => cell(row, replica, node)))))))));
}

function list(services, nodes) {
  const places = new Map(nodes.map((node) => [node.name, node]));
  return h("ul.list", {}, services.map((row) => h("li", { key: row.name },
    link("services", row.name),
    h("span", serve(row), `${row.healthy}/${row.wanted}`),
    h("span", {}, row.replicas.map((replica) => cell(row, replica, places.get(replica.node)))))));
}

const looks = ({ state, frozen, availability, outdated }) => [state === "down" && "down", frozen && "frozen", (outdated || availability !== "active") && "closed"].filter(Boolean).join(" ");

export function told({ name, state, frozen, availability, outdated, since }) {
  const parts = [
    state === "down" && `is down since ${until(since)}`,
    state === "joining" && "has not connected yet",
    frozen && `is left alone until ${until(frozen[0])}: ${frozen[1]}`,
    availability === "drain" && "is drained",
    availability === "pause" && "takes no new replicas",
    outdated && "is outdated and gets no new replicas until its agent is upgraded (orchctl upgrade)",
  ];
  return `${name || "No node"} ${parts.filter(Boolean).join(", ") || "is ready"}`;
}

function cell(row, replica, node) {
  const { look, word } = condition(replica);
  const restarts = replica.restarts ? `, ${count(replica.restarts, "restart")}` : "";
  const text = `${row.name} ${replica.slot} ${node?.name ? `on ${node.name}` : ""}: ${word} for ${span(now() - replica.since)}${restarts}${look === "good" || !replica.message ? "" : `: ${replica.message}`}`;
  const isYoung = look === "good" && now() - replica.since < 60e6;
  // One stop for the tabulator is enough for a service: its name.
  return h("a.cell", { class: `${look} ${isYoung ? "young" : ""}`, href: `#/services/${encodeURIComponent(row.name)}`, title: text, "aria-label": text, tabindex: -1 }, replica.restarts > 0 && look !== "good" ? String(Math.min(replica.restarts, 99)) : "");
}
