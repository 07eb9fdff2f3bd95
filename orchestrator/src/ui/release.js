// One release of a service: who brought it, what became of it, and what it changed.

import { button, returnTo } from "./actions.js";
import { ask, path } from "./api.js";
import { h } from "./dom.js";
import { table, who } from "./service.js";
import { age, image, job } from "./words.js";

export const release = { title: "Release", load, draw };

const parts = (of) => of.split("/");

async function load(of) {
  const [name, number] = parts(of);
  const [told, view] = await Promise.all([ask("GET", path("services", name, "releases", number)), ask("GET", path("services", name))]);
  return { told, isCurrent: view.service.template === Number(number) };
}

/// Each value of a declaration with its path, such as `template.container.image`.
function leaves(tree, at = "") {
  if (tree === null || typeof tree !== "object") return [[at, String(tree)]];
  return Object.entries(tree).flatMap(([key, value]) => leaves(value, at ? `${at}.${key}` : key));
}

function changes(before, after) {
  const [old, fresh] = [new Map(leaves(before ?? {})), new Map(leaves(after))];
  const paths = [...new Set([...old.keys(), ...fresh.keys()])].filter((path) => old.get(path) !== fresh.get(path));
  return paths.sort().map((path) => h("tr", { key: path }, h("th", { scope: "row" }, path), h("td.text", {}, old.get(path) ?? "–"), h("td.text", {}, fresh.get(path) ?? "–")));
}

function draw({ of, seen, told, isCurrent }) {
  const [name, number] = parts(of);
  if (!told) return h("h1", {}, `${name}, release ${number}`);
  const { release, declaration, before } = told;
  const row = seen.services.find((row) => row.name === name);
  const facts = [
    ["Came", age(release.at, (text) => `${text} ago`)],
    ["By", who(release.by)],
    ["Job", job(release.job)],
    ["Result", release.result.replace("-", " ")],
    ["Why", release.message],
  ];
  const rows = changes(before, declaration);
  const isHidden = leaves(declaration).some(([, value]) => value.includes("(hidden)"));
  const nothing = isHidden ? "Nothing that you may see: parts of the declaration are hidden." : "Nothing: it replaced all replicas.";
  return [
    h("h1", {}, h("a", { href: `#/services/${encodeURIComponent(name)}` }, name), `, release ${number} `, image(declaration.template.container.image)),
    h("dl", {}, facts.filter(([, value]) => value).map(([term, value]) => h("div", {}, h("dt", {}, term), h("dd", {}, value)))),
    !isCurrent && row?.may.includes("rollback") && h("p.buttons", {}, button(returnTo(name, Number(number)))),
    h("section", { "aria-labelledby": "changes" },
      h("h2", { id: "changes" }, before ? "What it changed" : "What it declared"),
      rows.length ? table(["Field", "Before", "Since then"], rows) : h("p.none", {}, nothing)),
  ];
}
