// Describes elements, and updates the page to match. Strings only ever become text nodes.

const SVG = "http://www.w3.org/2000/svg";
// Control characters, and marks that would hide in a name or reorder the text around it.
const INVISIBLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u200b\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/g;

const descriptions = new WeakMap();

// A class, so that no JSON from a device can pass for an element.
class Description {
  constructor(selector, attributes, children) {
    const [tag, ...classes] = selector.split(".");
    const { key, style = {}, ...rest } = attributes;
    const names = [...classes, rest.class].filter(Boolean).join(" ");
    Object.assign(this, { tag, key, style, children });
    this.attributes = { ...rest, class: names || null };
  }

  /** A copy with further attributes, or with other children. */
  with(attributes, children = this.children) {
    const { tag, key, style } = this;
    return new Description(tag, { ...this.attributes, key, style, ...attributes }, children);
  }
}

/** A copy of a tree, in which `change` has replaced each element. */
export function mapElements(children, change) {
  const copy = (one) => change(one.with({}, mapElements(one.children, change)));
  return children.flat(Infinity).map((one) => (one instanceof Description ? copy(one) : one));
}

/** An element such as `h("p.muted", {}, "text")`. A changed `key` attribute replaces it. */
export function h(selector, attributes = {}, ...children) {
  return new Description(selector, attributes, children.flat(Infinity));
}

/** Changes only the differences, so focus, selection and typed text survive each update. */
export function patch(parent, children) {
  const nodes = [...parent.childNodes];
  children.forEach((child, index) => {
    if (child instanceof Description && child.key != null) bringUp(nodes, index, child.key);
    const old = nodes[index];
    const node = child instanceof Description ? element(parent, old, child) : text(old, child);
    if (!old) parent.append(node);
    else if (node !== old) old.replaceWith(node);
  });
  for (const surplus of nodes.slice(children.length)) surplus.remove();
}

// A row that changes its place keeps its focus.
function bringUp(nodes, index, key) {
  let at = index;
  while (at < nodes.length && descriptions.get(nodes[at])?.key !== key) at += 1;
  if (at === index || at >= nodes.length) return;
  const parent = nodes[at].parentNode;
  (parent.moveBefore ?? parent.insertBefore).call(parent, nodes[at], nodes[index]);
  nodes.splice(index, 0, ...nodes.splice(at, 1));
}

// An absent child is an empty text, which keeps its siblings in their places.
function text(old, value) {
  const escape = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`;
  const data = value === false ? "" : String(value ?? "").replace(INVISIBLE, escape);
  if (!(old instanceof Text)) return new Text(data);
  if (old.data !== data) old.data = data;
  return old;
}

function element(parent, old, wanted) {
  const known = descriptions.get(old);
  const fits = known?.tag === wanted.tag && known.key === wanted.key;
  const namespace = wanted.tag === "svg" ? SVG : parent.namespaceURI;
  const node = fits ? old : document.createElementNS(namespace, wanted.tag);
  const before = fits ? known : { attributes: {}, style: {} };
  for (const [name, value] of changes(before.attributes, wanted.attributes)) {
    // A new value from a device must not replace what a person is typing.
    const isTyped =
      node === document.activeElement && node.value !== String(before.attributes.value ?? "");
    if (name !== "value" || !isTyped) setAttribute(node, name, value);
  }
  for (const [name, value] of changes(before.style, wanted.style)) {
    node.style.setProperty(name, value ?? "");
  }
  descriptions.set(node, wanted);
  patch(node, wanted.children);
  return node;
}

function changes(before, after) {
  const names = Object.keys({ ...before, ...after });
  return names.filter((name) => before[name] !== after[name]).map((name) => [name, after[name]]);
}

function setAttribute(node, name, value) {
  if (name.startsWith("on")) node[name] = value;
  else if (name === "value") node.value = value ?? "";
  else if (name === "checked" || name === "selected") node[name] = Boolean(value);
  else if (value === false || value == null) node.removeAttribute(name);
  else node.setAttribute(name, value);
}
