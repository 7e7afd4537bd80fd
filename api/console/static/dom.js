// Builds and updates the page. Strings always become text nodes, never markup.

/** @typedef {Node | string | false | undefined} Child */
/** @typedef {Record<string, string | number | boolean | undefined | (() => void)>} Attributes */

/**
 * Returns an element of index.html.
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} type
 * @returns {T}
 */
export function byId(id, type) {
  const element = document.getElementById(id);
  if (!(element instanceof type)) throw new Error(`the page has no ${type.name} #${id}`);
  return element;
}

/**
 * Creates an element. A function is its click handler, and data-key identifies it across renders.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {...Child} children
 * @returns {HTMLElement}
 */
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.onclick = value;
    else if (value !== false && value !== undefined) setAttribute(element, name, String(value));
  }
  element.append(...children.filter((child) => child !== false && child !== undefined));
  return element;
}

/**
 * @param {HTMLElement} element
 * @param {string} name
 * @param {string} value
 */
function setAttribute(element, name, value) {
  // The Content-Security-Policy blocks the style attribute, but not the style property.
  if (name === "style") element.style.cssText = value;
  else element.setAttribute(name, value);
}

/**
 * Replaces an element's content. It reuses nodes, so that focus and text selection survive a refresh.
 * If the focused element disappears, the focus moves to a neighboring row, or else to the section's heading.
 * @param {HTMLElement} parent
 * @param {...Child} children
 */
export function render(parent, ...children) {
  const focused = document.activeElement;
  const candidates = focused && parent.contains(focused) ? [focused, ...successors(focused)] : [];
  patchChildren(parent, h("div", {}, ...children));
  // Even an element that remains needs the focus again, because moving it blurs it.
  const heir = candidates.find((element) => element?.isConnected && !element.matches(":disabled"));
  if (heir instanceof HTMLElement && heir !== document.activeElement) heir.focus({ preventScroll: true });
}

/**
 * Returns the elements that can take over the focus, best first. None is a button, so a key that was meant for one
 * holder cannot act on another.
 * @param {Element} focused
 * @returns {(Element | null | undefined)[]}
 */
function successors(focused) {
  const row = focused.closest("tr, li");
  const rows = [...row?.parentElement?.children ?? []];
  const at = rows.findIndex((other) => other === row);
  const nearest = [...rows.slice(at + 1), ...rows.slice(0, at).reverse()];
  return [
    ...nearest.map((other) => (other.matches("[tabindex]") ? other : other.querySelector("a"))),
    focused.closest("section[aria-labelledby]")?.querySelector(":is(h1, h2)[tabindex]"),
  ];
}

/**
 * @param {Node} node
 * @returns {string}
 */
function identity(node) {
  return node instanceof HTMLElement ? `${node.nodeName} ${node.dataset.key ?? ""}` : node.nodeName;
}

/**
 * @param {HTMLElement} parent
 * @param {HTMLElement} model
 */
function patchChildren(parent, model) {
  /** @type {Map<string, ChildNode[]>} */
  const unused = new Map();
  for (const node of parent.childNodes) {
    const same = unused.get(identity(node));
    if (same) same.push(node);
    else unused.set(identity(node), [node]);
  }
  const nodes = [...model.childNodes].map((wanted) => {
    const node = unused.get(identity(wanted))?.shift();
    if (node) patch(node, wanted);
    return node ?? wanted;
  });
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {Node} node
 * @param {Node} model
 */
function patch(node, model) {
  if (!(node instanceof HTMLElement && model instanceof HTMLElement)) {
    if (node.nodeValue !== model.nodeValue) node.nodeValue = model.nodeValue;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!model.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (node.getAttribute(name) !== value) setAttribute(node, name, value);
  }
  node.onclick = model.onclick;
  patchChildren(node, model);
}
