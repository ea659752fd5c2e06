// Tables. The manager filters, sorts and pages; the choices are kept in the URL.

import { h } from "../core/dom.js";
import { count, words } from "../core/format.js";
import { hrefWith, withQuery } from "../core/router.js";
import { toneOf, worstFirst } from "./badge.js";
import { icon } from "./icons.js";
import { card, empty, loaded } from "./layout.js";
import { iconButton } from "./text.js";

/** @typedef {import("../core/dom.js").Child} Child */
/** @typedef {import("../core/page.js").Page} Page */
/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title Empty for the row's actions.
 * @property {(row: Row) => Child} cell
 * @property {string} [sort] The API's name for the column.
 * @property {boolean} [numeric]
 * @property {boolean} [wide] Takes the remaining width, and truncates its text.
 * @property {boolean} [optional] Hidden on narrow screens.
 */
/**
 * @template Row
 * @typedef {object} Table
 * @property {string} label
 * @property {(Column<Row> | false)[]} columns
 * @property {(row: Row) => string | number} key
 * @property {Child} [empty] Replaces a table without rows.
 */
/** @typedef {{by: string, set: (sort: string) => void}} Sorting */

const PAGE_SIZE = 50;

/** @param {Column<any>} column */
function classOf({ title, numeric, wide, optional }) {
  return [numeric && "num", wide && "wide", optional && "optional", !title && "row-actions"].filter(Boolean).join(" ");
}

/**
 * @param {Column<any>} column
 * @param {Sorting} [sorting]
 */
function heading(column, sorting) {
  const { title, sort } = column;
  const props = { scope: "col", class: classOf(column) };
  if (!sort || !sorting) return h("th", props, title || h("span.sr-only", "Actions"));
  const order = { [sort]: "ascending", [`-${sort}`]: "descending" }[sorting.by];
  const onclick = () => sorting.set(order === "ascending" ? `-${sort}` : sort);
  const button = h("button", { type: "button", onclick }, title, icon(order === "descending" ? "down" : "up"));
  return h("th", { ...props, "aria-sort": order }, button);
}

/** Makes a truncated cell's full text available as a tooltip. */
function revealTruncated(/** @type {Event} */ event) {
  const cell = /** @type {HTMLElement} */ (event.currentTarget);
  cell.title = cell.scrollWidth > cell.clientWidth ? cell.innerText : "";
}

/**
 * @template Row
 * @param {Table<Row> & {rows: Row[], sorting?: Sorting}} table
 * @returns {Child}
 */
export function table({ label, columns, rows, key, empty, sorting }) {
  if (!rows.length && empty) return empty;
  const shown = columns.filter((column) => column !== false);
  const ref = (/** @type {Element} */ cell) => cell.addEventListener("pointerenter", revealTruncated);
  const cells = (/** @type {Row} */ row) =>
    shown.map((column) => h("td", { class: classOf(column), ref: column.wide && ref }, column.cell(row)));
  const headings = shown.map((column) => heading(column, sorting));
  const body = rows.map((row) => h("tr", { key: key(row) }, cells(row)));
  // The table may scroll sideways, which needs the focus to work with a keyboard.
  return h(
    "div.table",
    { tabindex: 0, role: "group", "aria-label": `${label} table` },
    h("table", { "aria-label": label }, h("thead", h("tr", headings)), h("tbody", body)),
  );
}

/** @param {Child[]} children */
export function toolbar(...children) {
  return h("div.toolbar", children);
}

/**
 * A text filter that is bound to a parameter of the URL.
 * @param {Page} page
 * @param {string} name
 * @param {string} placeholder
 * @param {string} [iconName]
 */
export function filterInput(page, name, placeholder, iconName = "search") {
  const input = h("input.input", {
    type: "search",
    placeholder,
    "aria-label": placeholder,
    maxlength: 128,
    spellcheck: "false",
    value: page.query.get(name) ?? "",
    oninput: (/** @type {any} */ event) => page.setQuery({ [name]: event.target.value, page: null }),
  });
  return h("span.filter", icon(iconName), input);
}

/**
 * A choice that is bound to a parameter of the URL.
 * @param {Page} page
 * @param {string} name
 * @param {string} label
 * @param {string[][]} options Values with their labels. The first is the default.
 */
export function filterSelect(page, name, label, options) {
  const onchange = (/** @type {any} */ event) => page.setQuery({ [name]: event.target.value, page: null });
  return h(
    "select.input",
    { "aria-label": label, value: page.query.get(name) ?? options[0][0], onchange },
    options.map(([value, text]) => h("option", { key: value, value }, text)),
  );
}

/**
 * A label selector that is applied on Enter, because a partly typed one is invalid.
 * @param {Page} page
 */
export function selectorInput(page) {
  const apply = (/** @type {any} */ event) => page.setQuery({ selector: event.target.value.trim(), page: null });
  const input = h("input.input", {
    type: "search",
    placeholder: "Labels: zone=a",
    "aria-label": "Label selector",
    spellcheck: "false",
    value: page.query.get("selector") ?? "",
    onchange: apply,
    oninput: (/** @type {any} */ event) => event.target.value || apply(event),
  });
  return h("span.filter", icon("label"), input);
}

/**
 * @param {Page} page
 * @param {import("./meter.js").Counts} counts
 */
function stateChips(page, counts) {
  const chosen = page.query.get("state")?.split(",") ?? [];
  const chips = worstFirst(counts.states).map(([state, number]) => {
    const isChosen = chosen.includes(state);
    const next = isChosen ? chosen.filter((other) => other !== state) : [...chosen, state];
    const onclick = () => page.setQuery({ state: next.join(","), page: null }, { push: true });
    const props = { type: "button", class: `tone-${toneOf(state)}`, "aria-pressed": isChosen, onclick };
    return (number > 0 || isChosen) && h("button.chip", props, icon(toneOf(state)), words(state), h("span.count", count(number)));
  });
  return h("div.chips", { role: "group", "aria-label": "Filter by state" }, chips);
}

/**
 * Returns the offset of the page that the URL selects.
 * @param {Page} page
 * @param {number} size
 */
export function pageOffset(page, size) {
  const number = Number(page.query.get("page"));
  return Number.isInteger(number) && number > 1 && number < 1e6 ? (number - 1) * size : 0;
}

/**
 * @param {Page} page
 * @param {number} size
 * @param {number} total
 */
export function pager(page, size, total) {
  const offset = pageOffset(page, size);
  if (!offset && total <= size) return null;
  const [current, last] = [offset / size + 1, Math.max(1, Math.ceil(total / size))];
  const to = (/** @type {number} */ number) => () => page.setQuery({ page: number > 1 ? number : null }, { push: true });
  const range = offset < total ? `${count(offset + 1)}–${count(Math.min(total, offset + size))}` : "0";
  return h(
    "div.pager",
    h("span.muted", `${range} of ${count(total)}`),
    iconButton("left", "Previous page", { disabled: current === 1, onclick: to(Math.min(last, current - 1)) }),
    iconButton("right", "Next page", { disabled: current >= last, onclick: to(current + 1) }),
  );
}

/**
 * @typedef {object} Paging
 * @property {string} path One of the API's `/tables/…`.
 * @property {() => import("../core/router.js").Query} [params] Further parameters of the request.
 * @property {() => Child} [filters] Further controls. `selectorInput` and `namespaceFilter` need no `params`.
 * @property {string} [placeholder]
 * @property {string} [sort] The default order.
 * @property {number} [every]
 */

/**
 * A live table in a card, with a filter, state chips, sorting and pages.
 * @template Row
 * @param {Page} page
 * @param {Table<Row> & Paging} options
 */
export function pagedTable(page, options) {
  const sort = () => page.query.get("sort") ?? options.sort ?? "name";
  const filters = () => Object.fromEntries(["q", "state", "selector", "namespace"].map((name) => [name, page.query.get(name)]));
  const paging = () => ({ sort: sort(), offset: pageOffset(page, PAGE_SIZE) || null, limit: PAGE_SIZE });
  const resource = page.live(() => withQuery(options.path, { ...filters(), ...paging(), ...options.params?.() }), {
    every: options.every,
  });
  const content = (/** @type {{items: Row[], total: number}} */ { items, total }) => {
    const isFiltered = total > 0 || Object.values(filters()).some(Boolean);
    const clear = h(
      "a.button",
      { href: hrefWith({ q: null, state: null, selector: null, namespace: null, page: null }) },
      "Clear filters",
    );
    return [
      table({
        ...options,
        rows: items,
        empty: isFiltered ? empty({ title: "Nothing matches", action: clear }) : options.empty,
        sorting: { by: sort(), set: (by) => page.setQuery({ sort: by, page: null }) },
      }),
      pager(page, PAGE_SIZE, total),
    ];
  };
  const render = () =>
    card(
      { flush: true },
      toolbar(
        filterInput(page, "q", options.placeholder ?? "Filter by name"),
        options.filters?.(),
        resource.data && stateChips(page, resource.data.counts),
      ),
      loaded(resource, content),
    );
  return { resource, render };
}
