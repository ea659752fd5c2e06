// A small virtual DOM. Strings only ever become text nodes and attribute values, never markup.
//
// `render` patches the existing elements, so a refresh keeps focus, selection, scroll position and typed text.

/** @typedef {Record<string, any>} Props */
/** @typedef {VNode | string | number | boolean | null | undefined | Children} Child */
/** @typedef {Child[]} Children */
/** @typedef {{node: Element | Text, props: Props, slots?: Map<string, Mounted>}} Mounted */

const SVG = "http://www.w3.org/2000/svg";
const PROPERTIES = new Set(["value", "checked", "selected"]);
const HOOKS = new Set(["key", "ref", "after"]);
const READ_BY_PEOPLE = new Set(["title", "aria-label", "aria-valuetext", "placeholder"]);
const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\u2060\ufeff]/gu;

export class VNode {
  /**
   * @param {string} selector
   * @param {Props} props
   * @param {Children} children
   */
  constructor(selector, props, children) {
    this.selector = selector;
    this.props = props;
    this.children = children;
  }
}

/**
 * Describes an element, such as `h("a.button", {href}, "Open")`. The props are optional.
 *
 * Props are attributes, except for `on…` (listeners), `style` (an object), `.name` (a property), `key` (the identity in a
 * list), `ref` (called once with the new element) and `after` (called after each patch).
 * @param {string} selector A tag name, followed by classes.
 * @param {Props | Child} [props]
 * @param {Children} children
 */
export function h(selector, props, ...children) {
  if (props?.constructor === Object) return new VNode(selector, /** @type {Props} */ (props), children);
  return new VNode(selector, {}, props === undefined && !children.length ? [] : [/** @type {Child} */ (props), ...children]);
}

/**
 * Escapes control and bidirectional characters, which could hide or reorder the text around them.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(INVISIBLE, (character) => `\\u{${character.charCodeAt(0).toString(16)}}`);
}

/** @type {WeakMap<Element, Map<string, Mounted>>} */
const roots = new WeakMap();

/**
 * Makes the content of `parent` match `content`.
 * @param {Element} parent
 * @param {Child} content
 */
export function render(parent, content) {
  const focused = document.activeElement;
  /** @type {(() => void)[]} */
  const hooks = [];
  roots.set(parent, patchChildren(parent, roots.get(parent), [content], hooks));
  // Moving an element within its list takes the focus from it.
  const lostFocus = focused !== document.activeElement && focused?.isConnected;
  if (lostFocus) /** @type {HTMLElement} */ (focused).focus({ preventScroll: true });
  for (const hook of hooks) hook();
}

/**
 * Names each child by its key or by its position in the nested arrays, so that a conditional child does not shift the others.
 * @param {Children} children
 * @param {string} prefix
 * @param {Map<string, VNode | string>} into
 */
function flatten(children, prefix, into) {
  children.forEach((child, index) => {
    if (Array.isArray(child)) {
      flatten(child, `${prefix}${index}.`, into);
    } else if (child instanceof VNode) {
      const slot = `${prefix}${child.selector} ${child.props.key === undefined ? index : `=${child.props.key}`}`;
      into.set(into.has(slot) ? `${slot} ${index}` : slot, child);
    } else if (child !== null && child !== undefined && typeof child !== "boolean" && child !== "") {
      into.set(`${prefix}${index}`, visible(String(child)));
    }
  });
  return into;
}

/**
 * @param {Element} parent
 * @param {Map<string, Mounted> | undefined} before
 * @param {Children} children
 * @param {(() => void)[]} hooks
 */
function patchChildren(parent, before, children, hooks) {
  const wanted = flatten(children, "", new Map());
  for (const [slot, { node }] of before ?? []) if (!wanted.has(slot)) node.remove();
  /** @type {Map<string, Mounted>} */
  const slots = new Map();
  let next = parent.firstChild;
  for (const [slot, child] of wanted) {
    const mounted = before?.get(slot) ?? create(parent, child, hooks);
    if (child instanceof VNode) patchElement(mounted, child, hooks);
    else if (mounted.node.nodeValue !== child) mounted.node.nodeValue = child;
    if (mounted.node === next) next = next.nextSibling;
    else parent.insertBefore(mounted.node, next);
    slots.set(slot, mounted);
  }
  return slots;
}

/**
 * @param {Element} parent
 * @param {VNode | string} child
 * @param {(() => void)[]} hooks
 * @returns {Mounted}
 */
function create(parent, child, hooks) {
  if (!(child instanceof VNode)) return { node: document.createTextNode(child), props: {} };
  const [tag, ...classes] = child.selector.split(".");
  const isSvg = tag === "svg" || parent.namespaceURI === SVG;
  const node = isSvg ? document.createElementNS(SVG, tag) : document.createElement(tag);
  if (classes.length) node.classList.add(...classes);
  if (child.props.ref) hooks.push(() => child.props.ref(node));
  return { node, props: {} };
}

/**
 * @param {Mounted} mounted
 * @param {VNode} vnode
 * @param {(() => void)[]} hooks
 */
function patchElement(mounted, { selector, props, children }, hooks) {
  const element = /** @type {Element} */ (mounted.node);
  // Children come first, because a <select> needs its options before its value.
  if (children.length || mounted.slots) mounted.slots = patchChildren(element, mounted.slots, children, hooks);
  const before = mounted.props;
  mounted.props = props;
  for (const name of Object.keys({ ...before, ...props })) {
    const value = props[name];
    if (value === before[name] || HOOKS.has(name)) continue;
    if (name.startsWith("on")) listen(mounted, name, Boolean(before[name]));
    else if (name === "class") setAttribute(element, name, [...selector.split(".").slice(1), value || ""].join(" ").trim());
    else if (name === "style") setStyle(/** @type {HTMLElement} */ (element), before.style ?? {}, value ?? {});
    else if (name.startsWith(".")) Reflect.set(element, name.slice(1), value);
    else if (PROPERTIES.has(name)) setFormProperty(element, name, value);
    else setAttribute(element, name, value);
  }
  if (props.after) hooks.push(() => props.after(element));
}

/** @type {WeakMap<Mounted, (event: Event) => void>} */
const listeners = new WeakMap();

/**
 * @param {Mounted} mounted
 * @param {string} name
 * @param {boolean} isListening
 */
function listen(mounted, name, isListening) {
  if (isListening) return;
  const listener =
    listeners.get(mounted) ??
    ((/** @type {Event} */ event) => {
      const result = mounted.props[`on${event.type}`]?.(event);
      if (result instanceof Promise) result.finally(redraw);
      redrawNow();
    });
  listeners.set(mounted, listener);
  mounted.node.addEventListener(name.slice(2), listener);
}

/**
 * Assigning an equal value would move the caret.
 * @param {Element} element
 * @param {string} name
 * @param {unknown} value
 */
function setFormProperty(element, name, value) {
  const wanted = name === "value" ? String(value ?? "") : Boolean(value);
  if (element.tagName === "OPTION" || Reflect.get(element, name) !== wanted) Reflect.set(element, name, wanted);
}

/**
 * @param {Element} element
 * @param {string} name
 * @param {unknown} value
 */
function setAttribute(element, name, value) {
  const isAria = name.startsWith("aria-");
  if (value === null || value === undefined || (value === false && !isAria)) element.removeAttribute(name);
  else if (READ_BY_PEOPLE.has(name)) element.setAttribute(name, visible(String(value)));
  else element.setAttribute(name, value === true && !isAria ? "" : String(value));
}

/**
 * The Content-Security-Policy forbids the `style` attribute, but allows the CSS object model.
 * @param {HTMLElement} element
 * @param {Props} before
 * @param {Props} style
 */
function setStyle(element, before, style) {
  for (const name of Object.keys({ ...before, ...style })) {
    if (style[name] !== before[name]) element.style.setProperty(name, style[name] ?? null);
  }
}

let draw = () => {};
let isScheduled = false;

/**
 * Makes `view` the content of `parent`, and renders it again on each `redraw`.
 * @param {Element} parent
 * @param {() => Child} view
 */
export function mount(parent, view) {
  draw = () => render(parent, view());
  draw();
}

/** Renders the page before the next input event. */
export function redrawNow() {
  queueMicrotask(draw);
}

/** Renders the page before the next frame. Event handlers do not need to call it. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  requestAnimationFrame(() => {
    isScheduled = false;
    draw();
  });
}
