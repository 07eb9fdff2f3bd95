// How times, images and states are said. Points in time are microseconds since 1970, by the cluster's clock.

import { h } from "./dom.js";

let ahead = 0;

/// Ages are told by the cluster's clock, whatever this machine's says.
export function setClock(time) {
  ahead = time / 1000 - Date.now();
}

export const now = () => (Date.now() + ahead) * 1000;

/// `42 s`, `12 min`, `3 h 5 min`, `9 d`.
export function span(micros) {
  const seconds = Math.max(0, Math.floor(micros / 1e6));
  const [minutes, hours, days] = [60, 3600, 86400].map((unit) => Math.floor(seconds / unit));
  if (minutes < 2) return `${seconds} s`;
  if (hours < 1) return `${minutes} min`;
  if (hours < 10 && minutes % 60) return `${hours} h ${minutes % 60} min`;
  return days < 2 ? `${hours} h` : `${days} d`;
}

const clock = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

/// How long ago, with the exact time for whoever points at it.
export function age(at, words = (text) => text) {
  const date = new Date(at / 1000);
  return h("time", { datetime: date.toISOString(), title: clock.format(date) }, words(span(now() - at)));
}

/// When something ends, as a clock shows it.
export function until(at) {
  const date = new Date(at / 1000);
  const sameDay = date.toDateString() === new Date(now() / 1000).toDateString();
  return date.toLocaleString(undefined, sameDay ? { timeStyle: "short" } : { dateStyle: "short", timeStyle: "short" });
}

/// An image without its registry and path, which are the same for most.
export function image(name) {
  const short = name.replace(/@sha256:(\w{8})\w*/, "@$1").split("/").pop();
  return h("code", { title: name }, short);
}

/// What a replica does, in a word, and how that looks: good, busy, bad, off.
export function condition({ state, health, standby, engine_down }) {
  if (engine_down) return { look: "bad", word: "unknown: its engine does not answer" };
  if (standby && state === "running") return { look: "off", word: "stands by" };
  if (state === "running") {
    const looks = { unhealthy: "bad", unready: "bad", starting: "busy" };
    const words = { unhealthy: "unhealthy", unready: "not ready", starting: "starting" };
    return { look: looks[health] ?? "good", word: words[health] ?? "serves" };
  }
  const words = { "crash-loop": "ends again and again", lost: "on a node that is down", pending: "waits for a node" };
  const look = ["crash-loop", "failed", "rejected", "lost", "restarting"].includes(state) ? "bad" : "busy";
  return { look: ["stopping", "stopped", "completed"].includes(state) ? "off" : look, word: words[state] ?? state };
}

/// What names a job: a link where it is a web address, for others could have written anything.
export function job(text) {
  if (!text) return null;
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url?.protocol !== "https:" && url?.protocol !== "http:") return h("span", {}, text);
  const name = url.pathname.split("/").filter(Boolean).slice(-2).join(" ") || url.host;
  return h("a", { href: url.href, title: text, target: "_blank", rel: "noopener noreferrer" }, name);
}

export const count = (number, one, many = one + "s") => `${number} ${number === 1 ? one : many}`;
