// Log lines that come while one looks: `logs("services", "ispyb", 200)` is a list that fills itself.

import { lines, mayStream, path } from "./api.js";
import { h } from "./dom.js";

/// Lines that a list keeps.
const KEPT = 1000;
/// Before a stream that has ended is opened again.
const PAUSE = 3000;
const CLOCK = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });

/// The last so many lines of each replica, and those that follow, also of later replicas.
export function logs(kind, name, tail, label) {
  const source = `${path(kind, name, "logs")}?follow=true&tail=${tail}`;
  return h("ol.logs", { key: `logs ${name}`, "data-own": "", "data-logs": source, "data-kept": tail, role: "log", "aria-live": "off", "aria-label": label, tabindex: 0 });
}

const followed = new Map();

/// Begins to follow what is on the page now, and ends what is not there any more.
export function tend() {
  for (const [list, follow] of followed) {
    if (list.isConnected && list.dataset.logs === follow.source && mayStream()) continue;
    follow.end.abort();
    followed.delete(list);
  }
  for (const list of document.querySelectorAll("[data-logs]")) {
    if (followed.has(list) || !mayStream()) continue;
    const follow = { source: list.dataset.logs, end: new AbortController() };
    followed.set(list, follow);
    read(list, follow);
  }
}

async function read(list, { source, end }) {
  while (!end.signal.aborted) {
    // What is repeated is left out: lines stay where the reader has scrolled to, or selected them.
    const shown = new Set([...list.children].map((item) => item.outerHTML));
    let oldest = list.firstChild?.dataset.at ?? "";
    const isNew = (item) => isNote(item) || (!shown.has(item.outerHTML) && item.dataset.at >= oldest);
    let fresh = [];
    let isFirst = true;
    const add = () => {
      if (!fresh.length) return;
      // Replicas tell what they have one after another. Notes come last: letters follow digits.
      fresh.sort((one, other) => (one.dataset.at ?? "z").localeCompare(other.dataset.at ?? "z"));
      const atEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 30;
      if (isFirst) for (const note of [...list.children].filter(isNote)) note.remove();
      // A whole tail without a known line: those in between may be missing.
      if (isFirst && fresh.length >= Number(list.dataset.kept) && fresh.every(isNew)) {
        list.replaceChildren();
        shown.clear();
        oldest = "";
      }
      list.append(...fresh.filter(isNew));
      [fresh, isFirst] = [[], false];
      const kept = Math.max(Number(list.dataset.kept), list.dataset.kept > 20 ? KEPT : 0);
      while (list.childElementCount > kept) list.firstChild.remove();
      if (atEnd) list.scrollTop = list.scrollHeight;
    };
    const drawing = setInterval(add, 200);
    try {
      for await (const text of lines(source, end.signal)) if (text) fresh.push(line(JSON.parse(text)));
    } catch (error) {
      if (!end.signal.aborted) fresh.push(h("li.end", {}, error.message));
    }
    clearInterval(drawing);
    add();
    await new Promise((resolve) => setTimeout(resolve, PAUSE));
  }
}

/// It says why there are no more lines.
const isNote = (item) => item.matches(".end");

function line({ task, node, at, line, end }) {
  const from = h("span.from", { title: `on ${node}` }, task);
  if (end) return h("li.end", {}, from, end);
  // Colours are for terminals.
  const text = line.replace(/\x1b\[[0-9;]*[A-Za-z]/g, "");
  return h("li", { "data-at": at }, from, h("time", { title: at }, CLOCK.format(new Date(at))), text);
}
