// Elements, and how a page becomes the next one without losing what the reader has focused, opened or scrolled to.

const DRAWN = new Set(["svg", "path", "title"]);

/// `h("a.name", { href: "…" }, "text", …)`. Strings become text and never markup; `null` and `false` are left out. Handlers are given
/// as `onclick`. `key` tells an element among its neighbours, where some come and go.
export function h(tag, props, ...children) {
  const [name, ...classes] = tag.split(".");
  const element = DRAWN.has(name) ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  if (classes.length) element.setAttribute("class", classes.join(" "));
  for (const [prop, value] of Object.entries(props ?? {})) {
    if (value == null || value === false) continue;
    if (prop.startsWith("on")) element[prop] = value;
    else if (prop === "class") element.classList.add(...value.split(" ").filter(Boolean));
    else if (prop === "key") element.dataset.key = value;
    else element.setAttribute(prop, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  return element;
}

const HANDLERS = ["onclick", "oninput", "onchange", "onsubmit", "onkeydown", "onscroll"];

/// Makes the children of `place` those that are given, and changes no more of the page than differs.
export function show(place, ...children) {
  const fresh = document.createDocumentFragment();
  fresh.append(...children.flat(Infinity).filter((child) => child != null && child !== false));
  patchChildren(place, fresh);
}

function patchChildren(place, fresh) {
  // Neighbours may share a key, as two replicas of one slot do: they are taken in their order.
  const known = new Map();
  const wanted = new Set([...fresh.children].map((child) => child.dataset.key));
  // What goes is removed first: an element that is moved past it loses its focus and its scrolling.
  for (const child of [...place.children].filter((child) => child.dataset.key)) {
    if (wanted.has(child.dataset.key)) known.set(child.dataset.key, [...(known.get(child.dataset.key) ?? []), child]);
    else child.remove();
  }
  let next = place.firstChild;
  for (const child of [...fresh.childNodes]) {
    const same = child.dataset?.key ? known.get(child.dataset.key)?.shift() : next;
    if (same && fits(same, child)) {
      if (same === next) next = next.nextSibling;
      else place.insertBefore(same, next);
      patch(same, child);
    } else {
      place.insertBefore(child, next);
    }
  }
  while (next) {
    const gone = next;
    next = next.nextSibling;
    gone.remove();
  }
}

function fits(old, fresh) {
  return old.nodeName === fresh.nodeName && old.dataset?.key === fresh.dataset?.key;
}

function patch(old, fresh) {
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    // What the reader has opened stays open.
    if (!fresh.hasAttribute(name) && name !== "open") old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) === value || name === "open") continue;
    const isEdited = name === "value" && old === document.activeElement && old.value !== old.defaultValue;
    old.setAttribute(name, value);
    // A field that was typed into no longer follows its attribute.
    if (name === "value" && !isEdited) old.value = value;
  }
  for (const handler of HANDLERS) old[handler] = fresh[handler];
  // These fill themselves.
  if (!("own" in fresh.dataset)) patchChildren(old, fresh);
}
