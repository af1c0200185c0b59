// DOM construction and patching. Strings always become text nodes and are never parsed as HTML.

/** @typedef {Node | string | number | null | undefined | false | Children} Child */
/** @typedef {{[index: number]: Child} & any[]} Children */
/** @typedef {Record<string, any>} Props */
/** @typedef {{x: number, y: number}} Pointer */
/** @typedef {(width: number, at: Pointer | null) => Child} Draw */
/** @typedef {HTMLElement & {draw?: Draw, at?: Pointer | null}} Plot */

const SVG = 'http://www.w3.org/2000/svg';
/** The event handlers that patching copies. */
const LISTENERS = ['onclick', 'onchange', 'oninput', 'onsubmit'];

/**
 * An HTML element, for example `h('a.button', { href: '#/' }, 'Home')`. Properties that begin with `on` are listeners, all others
 * attributes; `false` and `null` omit them.
 * @param {string} kind The tag, and classes after dots.
 * @param {(Props | Child)[]} rest The properties, if there are any, and the children.
 */
export const h = (kind, ...rest) => /** @type {HTMLElement} */ (populate(document.createElement(kind.split('.')[0]), kind, rest));

/**
 * An SVG element.
 * @param {string} kind
 * @param {(Props | Child)[]} rest
 */
export const s = (kind, ...rest) => populate(document.createElementNS(SVG, kind.split('.')[0]), kind, rest);

/**
 * @param {Element} element
 * @param {string} kind
 * @param {(Props | Child)[]} rest
 */
function populate(element, kind, [first, ...others]) {
  const hasProps = first && typeof first === 'object' && !(first instanceof Node) && !Array.isArray(first);
  const props = /** @type {Props} */ (hasProps ? first : {});
  const classes = kind.split('.').slice(1);
  if (classes.length) element.setAttribute('class', classes.join(' '));
  for (const [name, value] of Object.entries(props)) {
    if (value === false || value === null || value === undefined) continue;
    if (name.startsWith('on')) /** @type {any} */ (element)[name] = value;
    else element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...nodes(/** @type {Child[]} */ (hasProps ? others : [first, ...others])));
  return element;
}

/**
 * @param {Child} child
 * @returns {(Node | string)[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child === null || child === undefined || child === false || child === '') return [];
  return [child instanceof Node ? child : String(child)];
}

const resized = new ResizeObserver((entries) => entries.forEach(({ target }) => redraw(/** @type {Plot} */ (target))));

/**
 * An element that redraws on resize and on pointer movement.
 * @param {string} title The label for screen readers.
 * @param {Draw} draw
 */
export function plot(title, draw) {
  /** @type {Plot} */
  const element = h('div.plot', { role: 'img', 'aria-label': title });
  const point = (/** @type {Pointer | null} */ at) => {
    element.at = at;
    redraw(element);
  };
  element.draw = draw;
  element.onpointermove = (event) => {
    const box = element.getBoundingClientRect();
    point({ x: event.clientX - box.left, y: event.clientY - box.top });
  };
  element.onpointerleave = () => point(null);
  resized.observe(element);
  return element;
}

/** @param {Plot} element */
function redraw(element) {
  // Patching keeps the link under the pointer, which a click needs.
  if (element.draw && element.clientWidth) show(element, element.draw(element.clientWidth, element.at ?? null));
}

/**
 * Patches an element's children in place, preserving focus, selection and input.
 * @param {Element} parent
 * @param {Child} children
 */
export function show(parent, children) {
  const present = [...parent.childNodes];
  const wanted = nodes(children).map((node) => (node instanceof Node ? node : document.createTextNode(node)));
  wanted.forEach((node, index) => {
    const old = present[index];
    if (!old) parent.append(node);
    else if (!patch(old, node)) old.replaceWith(node);
  });
  present.slice(wanted.length).forEach((old) => old.remove());
}

/**
 * Patches `old` to match `node`. Returns false if it must be replaced instead.
 * @param {Node} old
 * @param {Node} node
 */
function patch(old, node) {
  if (old.nodeName !== node.nodeName) return false;
  if (!(old instanceof Element && node instanceof Element)) {
    if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
    return true;
  }
  const [from, to] = [/** @type {any} */ (old), /** @type {any} */ (node)];
  if (from.id !== to.id || Boolean(from.draw) !== Boolean(to.draw)) return false;
  // Typed text stays unless the page sets another value.
  if (old instanceof HTMLInputElement && old.defaultValue !== to.defaultValue && old.value !== to.value) old.value = to.value;
  if (old instanceof HTMLDetailsElement) to.open = old.open;
  const chosen = old instanceof HTMLSelectElement ? to.value : null;
  for (const { name } of [...old.attributes]) if (!node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const name of LISTENERS) from[name] = to[name];
  if (to.draw) {
    resized.unobserve(node);
    from.draw = to.draw;
    redraw(from);
    return true;
  }
  if (old instanceof HTMLInputElement) old.checked = to.checked;
  show(old, [...node.childNodes]);
  if (chosen !== null && from.value !== chosen) from.value = chosen;
  return true;
}
