// Tables of the API's lists that are paged with `continue`. The position is kept in the URL.

import { withQuery } from "../../api/client.js";
import { h } from "../../core/dom.js";
import { empty, loaded } from "../../ui/layout.js";
import { table } from "../../ui/table.js";
import { iconButton } from "../../ui/text.js";

const PAGE_SIZE = 50;

/**
 * Returns the buttons of a list whose API only pages forwards. After a reload, "Previous page" goes to the first page.
 * @param {import("../../core/page.js").Page} page
 * @param {string} parameter
 */
export function cursorPager(page, parameter) {
  /** @type {Map<string, string | null>} */
  const previous = new Map();
  return (/** @type {string | null} */ next) => {
    const current = page.query.get(parameter);
    if (!current && !next) return null;
    const back = () => page.setQuery({ [parameter]: previous.get(current ?? "") }, { push: true });
    const forward = () => {
      previous.set(next ?? "", current);
      page.setQuery({ [parameter]: next }, { push: true });
    };
    return h(
      "div.pager",
      iconButton("left", "Previous page", { disabled: !current, onclick: back }),
      iconButton("right", "Next page", { disabled: !next || page.loading, onclick: forward }),
    );
  };
}

/**
 * @typedef {object} Source
 * @property {() => string | null} path The list, with its filters.
 * @property {string} [parameter] The URL's parameter for the position. The default, `page`, is reset by the filter controls.
 * @property {(path: string, signal: AbortSignal) => Promise<any>} [read]
 */

/**
 * Returns the function that renders a live table and its pager.
 * @param {import("../../core/page.js").Page} page
 * @param {Source} source
 */
export function cursorTable(page, { path, parameter = "page", read }) {
  const position = () => page.query.get(parameter);
  const pageOf = (/** @type {string | null} */ list) => list && withQuery(list, { limit: PAGE_SIZE, continue: position() });
  const resource = page.live(() => pageOf(path()), { read });
  const pager = cursorPager(page, parameter);
  return (/** @type {import("../../ui/table.js").Table<any>} */ options) =>
    loaded(resource, ({ items, continue: next }) => [
      table({ ...options, rows: items, empty: position() || next ? empty({ title: "Nothing on this page" }) : options.empty }),
      pager(next),
    ]);
}
