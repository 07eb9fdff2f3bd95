// Which page is shown, and when it is drawn anew: after each event of the cluster.

import { dismiss, say } from "./actions.js";
import { ask, hasFewConnections, key, lines, logOut, mayStream } from "./api.js";
import { audit } from "./audit.js";
import { crons } from "./crons.js";
import { h, show } from "./dom.js";
import { login } from "./login.js";
import { tend } from "./logs.js";
import { node } from "./node.js";
import { overview } from "./overview.js";
import { release } from "./release.js";
import { search } from "./search.js";
import { service } from "./service.js";
import { stack } from "./stack.js";
import { users } from "./users.js";
import { volumes } from "./volumes.js";
import { age, count, now, setClock } from "./words.js";

/// A page has a `title`, may `load` what the overview lacks, and is drawn from all of it.
const PAGES = { "": overview, services: service, releases: release, stacks: stack, nodes: node, crons, volumes, users, audit, login };
/// What no event tells of, such as freezes, is seen after so long; ages are told anew as well.
const REFRESH = 15_000;
/// The same where events are not for those who look.
const REFRESH_WITHOUT_EVENTS = 5_000;
/// Between two looks while a lot happens, in milliseconds, and as a multiple of what a look takes: large clusters answer later.
const PAUSE = 250;
const SHARE = 4;
/// A look at a manager that hung for a while says nothing of how long the next one takes.
const LONGEST_PAUSE = 4_000;
/// Managers say something every 15 seconds, if only that they are there.
const SILENCE = 40_000;

const state = { me: null, overview: null, page: {}, newest: 0, lost: null };

/// `#/services/ispyb` is the page `services` for `ispyb`.
function place() {
  const [name = "", ...rest] = location.hash.replace(/^#\/?/, "").split("/").map(decoded);
  const known = Object.hasOwn(PAGES, name) && !(name === "login" && state.me?.identity) ? name : "";
  const mayLook = state.me?.identity || (state.me?.overview && known === "");
  return { name: mayLook ? known : "login", of: rest.join("/") };
}

function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/// A page that is refused leaves the overview, which says whether the manager is cut off.
const load = ({ name, of }) => Promise.all([ask("GET", "/v1/overview"), PAGES[name].load?.(of).catch(refused)]);

function refused(error) {
  if (!error.status || error.status === 401) throw error;
  return { refusal: error.message };
}

/// The first page's data, asked for before it is known who looks.
let early = null;
let isLooking = false;
let again = false;
/// The timer of the next look, for which events wait.
let pause = null;
/// The reader waits for another page.
let isUrgent = false;
/// How far each page was scrolled when it was left, and where this one goes once it is drawn.
const scrolled = new Map();
let returnTo = 0;

/// Asks for the state, unless that is under way; what happens meanwhile is asked for after a pause.
async function look() {
  if (isLooking || pause) return void (again = true);
  [isLooking, again] = [true, false];
  const { name, of } = place();
  const isHere = () => place().name === name && place().of === of;
  const began = performance.now();
  const first = early;
  early = null;
  try {
    if (name !== "login") {
      const [seen, page] = await ((name === "" && first) || load({ name, of }));
      if (isHere()) state.page = page ?? {};
      else again = true;
      state.overview = seen;
      setClock(seen.time);
      // A manager that follows the others may hear of an event later than its readers.
      again ||= seen.index < state.newest && !seen.cut_off;
    }
    state.lost = null;
  } catch (error) {
    if (error.status === 401) await arrive(error).catch(() => (state.lost ??= now()));
    else if (error.status) state.page = { refusal: error.message };
    else state.lost ??= now();
  }
  // A page that cannot be drawn must not end all looking.
  isLooking = false;
  draw();
  if (returnTo && isHere()) goBack();
  const share = Math.min(LONGEST_PAUSE, SHARE * (performance.now() - began));
  if (again) pause = setTimeout(lookNow, isUrgent ? 0 : Math.max(PAUSE, share));
  isUrgent = false;
}

function goBack() {
  // Log lines above that place come a moment later, and the browser would move on by their height.
  const { style } = document.documentElement;
  style.overflowAnchor = "none";
  setTimeout(() => (style.overflowAnchor = ""), 3000);
  scrollTo(0, returnTo);
  returnTo = 0;
}

function lookNow() {
  clearTimeout(pause);
  pause = null;
  look();
}

function draw() {
  const { name, of } = place();
  const { overview: seen, lost, me } = state;
  const page = PAGES[name];
  document.title = name === "" && seen ? `${seen.level ? "● " : ""}${seen.summary}` : `${of || page.title} · Orch`;
  if (lost) document.title = `No answer · ${document.title}`;
  document.body.dataset.page = name || "overview";
  show(document.getElementById("bar"), bar());
  const old = seen?.cut_off && "This manager has no contact with the others: what you see may be old.";
  show(document.getElementById("lost"), lost ? ["This manager does not answer since ", age(lost), ". You see what was before."] : old || "");
  if (name === "login") show(document.getElementById("main"), page.draw({ me, arrive: enter }));
  else if (seen || state.page.refusal) show(document.getElementById("main"), state.page.refusal ? h("p.refusal", {}, state.page.refusal) : page.draw({ of, seen, me, ...state.page }));
  tend();
}

function bar() {
  const { me, overview: seen } = state;
  const there = (all, fits) => `${all.filter(fits).length}/${all.length}`;
  return [
    h("a.home", { href: "#/", "aria-label": "Orch, first page" }, h("img", { src: "/ui/icon.svg", alt: "", width: 16, height: 16 }), "Orch"),
    me?.identity && seen && search(seen),
    seen && me && h("span.counts", {},
      `managers ${there(seen.managers, ({ reachable }) => reachable)} · nodes ${there(seen.nodes, ({ state }) => state === "ready")} · ${count(seen.services.filter(({ job }) => !job).length, "service")}`),
    me?.identity && h("nav", {}, h("a", { href: "#/crons" }, "Crons"), h("a", { href: "#/volumes" }, "Volumes"), h("a", { href: "#/users" }, "Users"), may("users") && h("a", { href: "#/audit" }, "Audit")),
    me?.identity && h("span.me", { title: me.roles.join(", ") }, me.identity),
    me?.ends && h("button", { type: "button", onclick: leave }, "Log out"),
    me && !me.identity && place().name !== "login" && h("a", { href: "#/login" }, "Log in"),
  ];
}

const may = (verb) => state.me.rights.some((right) => right.verb === verb && right.extent === "all");

/// Who we are, or how we may become somebody. `refusal`: the 401 that has ended a login.
async function arrive(refusal) {
  dismiss();
  if (state.me?.identity) say(refusal ? `Your login has ended: ${refusal.message}` : "Your login has ended.");
  state.me = await ask("GET", "/v1/session").catch((error) => {
    if (error.status !== 401) throw error;
    // Such as a user who was disabled: without the key we are nobody.
    say(error.message);
    key.forget();
    return ask("GET", "/v1/session");
  });
  if (!state.me.identity) key.forget();
  if (!state.me.identity && !state.me.overview) state.overview = null;
}

/// Somebody has just logged in.
async function enter() {
  await arrive();
  if (location.hash.startsWith("#/login")) location.hash = "#/";
  listen();
  await look();
}

async function leave() {
  await logOut();
  history.replaceState(null, "", "/");
  location.reload();
}

let listening = null;

/// Follows the cluster's events for as long as somebody is logged in.
async function listen() {
  listening?.abort();
  const end = (listening = new AbortController());
  while (state.me?.identity && mayStream() && !end.signal.aborted) {
    const silence = new AbortController();
    let alarm = null;
    const wait = () => {
      clearTimeout(alarm);
      alarm = setTimeout(() => silence.abort(), SILENCE);
    };
    wait();
    // What happened between the last look and the stream's first line is in neither.
    let isFirst = true;
    try {
      for await (const line of lines("/v1/events", AbortSignal.any([end.signal, silence.signal]))) {
        wait();
        if (line.startsWith("id: ")) state.newest = Number(line.slice(4).split(".")[0]);
        if (isFirst || line.startsWith("data:")) look();
        isFirst = false;
      }
    } catch (error) {
      // The next look says whether the manager answers, but an open overview needs no login.
      if (error.status === 401) await arrive(error).catch(() => null);
    }
    clearTimeout(alarm);
    if (end.signal.aborted) return;
    await new Promise((resolve) => setTimeout(resolve, 1000));
    look();
  }
}

/// `orchctl dashboard` opens `#login=CERTIFICATE.TOKEN`, which no server is sent.
async function takeOver() {
  const given = location.hash.match(/^#login=([\w-]+)\.([\w-]+)$/);
  if (!given) return;
  history.replaceState("visited", "", "/");
  try {
    key.set((await ask("POST", "/v1/session", { certificate: given[1], token: given[2] })).key);
  } catch (error) {
    say(error.message);
  }
}

addEventListener("accepted", () => look());

// All tabs have one login, and another has changed it.
addEventListener("storage", () => location.reload());

// As an address, `#main` would lead to the first page.
document.querySelector(".skip").onclick = (event) => {
  event.preventDefault();
  document.getElementById("main").focus();
};

history.scrollRestoration = "manual";
history.replaceState("visited", "");

addEventListener("hashchange", ({ oldURL }) => {
  if (location.hash.startsWith("#login=")) return location.reload();
  scrolled.set(oldURL, scrollY);
  // An entry that a link has just made has no state.
  returnTo = history.state ? scrolled.get(location.href) : 0;
  history.replaceState("visited", "");
  dismiss();
  state.page = {};
  say("");
  draw();
  // A reader's next key, and a screen reader's next word, belong to the new page.
  const main = document.getElementById("main");
  (main.querySelector("input[name=user]") ?? main).focus({ preventScroll: true });
  scrollTo(0, 0);
  isUrgent = isLooking;
  lookNow();
});

function tick() {
  setTimeout(tick, state.me?.identity ? REFRESH : REFRESH_WITHOUT_EVENTS);
  // A hidden tab's title says how things are, also where no events reach it.
  if (!document.hidden || !mayStream()) look();
}

document.addEventListener("visibilitychange", () => {
  if (hasFewConnections()) {
    listen();
    tend();
  }
  if (!document.hidden) look();
});

async function begin() {
  try {
    await takeOver();
    if (key.get() && !location.hash.replace(/^#\/?/, "")) early = load({ name: "", of: "" });
    // The login may have ended.
    early?.catch(() => null);
    await arrive();
  } catch {
    state.lost ??= now();
    draw();
    return setTimeout(begin, 1000);
  }
  listen();
  tick();
}
begin();
