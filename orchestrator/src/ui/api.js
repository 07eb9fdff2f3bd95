// What managers are asked. The login's certificate is in a cookie that no script can read; the session's key is kept here, and shown beside it.

const KEY = "orch-key";

export const key = {
  get: () => localStorage.getItem(KEY),
  set: (text) => localStorage.setItem(KEY, text),
  forget: () => localStorage.removeItem(KEY),
};

/// Why something was refused, in the managers' words.
export class Refusal extends Error {
  constructor(status, details) {
    const problems = (details.problems ?? []).map(({ path, message }) => `${path}: ${message}`);
    super([details.detail ?? `the manager answered ${status}`, ...problems].join("\n"));
    this.status = status;
  }
}

/// The page is about to be loaded anew, and would be refused whatever it still asked for.
let isLoggedOut = false;

async function send(method, path, { body, signal, expected, once = crypto.randomUUID() } = {}) {
  if (isLoggedOut) return new Promise(() => {});
  const headers = {};
  // Browsers send a host's cookies to all its ports, so ours is named after the port.
  if (location.port) headers["orch-port"] = location.port;
  if (key.get()) headers["orch-key"] = key.get();
  if (expected) headers["if-match"] = `"${expected}"`;
  // It happens once, although a browser may send it again.
  if (method === "POST") headers["idempotency-key"] = once;
  const mayHappen = method === "GET" ? "" : "; what you asked for may still happen";
  const answer = await fetch(path, { method, headers, signal, cache: "no-store", body: body && JSON.stringify(body) }).catch((error) => {
    if (error.name === "AbortError") throw error;
    const why = error.name === "TimeoutError" ? `does not answer${mayHappen}` : "cannot be reached";
    throw new Error(`The manager ${why}.`);
  });
  if (answer.ok) return answer;
  const details = await answer.json().catch(() => ({}));
  // A manager's refusal has a code. This is a reverse proxy that got no answer from it.
  if (!details.code && [502, 503, 504].includes(answer.status)) throw new Error(`The manager does not answer the proxy${mayHappen}.`);
  throw new Refusal(answer.status, details);
}

/// The answer's JSON. Given up after ten seconds, for a manager that is frozen never answers.
/// `expected`: it is refused unless the object is still at this generation.
/// `once`: a POST that is sent again with the same text is not done again.
export async function ask(method, path, body, expected, once) {
  const answer = await send(method, path, { body, expected, once, signal: AbortSignal.timeout(10_000) });
  return answer.status === 204 || !answer.headers.get("content-type") ? null : answer.json();
}

/// The items of all pages of a list.
export async function all(path) {
  const items = [];
  for (let after = ""; ; ) {
    const page = await ask("GET", path + after);
    items.push(...page.items);
    if (!page.next) return items;
    after = `?after=${encodeURIComponent(page.next)}`;
  }
}

/// Ends the login. This page sends nothing afterwards.
export async function logOut() {
  const ended = ask("DELETE", "/v1/session");
  isLoggedOut = true;
  await ended.catch(() => null);
  key.forget();
}

/// Over HTTP/1, which a reverse proxy may speak, a browser has six connections for all its tabs.
/// Each stream takes one, and when none is left no tab gets an answer.
export const hasFewConnections = () => !/^h[23]/.test(performance.getEntriesByType("navigation")[0]?.nextHopProtocol);
export const mayStream = () => !document.hidden || !hasFewConnections();

/// The lines of an answer that may never end; `signal` ends it.
export async function* lines(path, signal) {
  const answer = await send("GET", path, { signal });
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value, done } = await reader.read();
    if (done) break;
    const parts = (rest + value).split("\n");
    rest = parts.pop();
    yield* parts;
  }
  if (rest) yield rest;
}

/// Names may hold any sign.
export const path = (...parts) => "/v1/" + parts.map(encodeURIComponent).join("/");
