// The search box, which finds views and any object of the cluster.

import { Resource } from "../api/resource.js";
import { isScoped } from "../api/session.js";
import { h } from "../core/dom.js";
import { count, words } from "../core/format.js";
import { href, navigate, objectHref, withQuery } from "../core/router.js";
import { badge } from "../ui/badge.js";
import { closeDialog, openDialog } from "../ui/dialog.js";
import { icon } from "../ui/icons.js";
import { destinations } from "./outlet.js";

/** @typedef {{kind: string, name: string, state?: string | null}} Match */
/** @typedef {Match & {icon: string, url: string}} Result */

/**
 * @param {Match} match
 * @returns {Result}
 */
function resultOf(match) {
  const { kind, name } = match;
  if (kind === "migration") return { ...match, icon: "migrate", url: objectHref("agent", name.split("/")[0]) };
  return { ...match, icon: kind, url: objectHref(kind, name) };
}

class Search {
  scope = new AbortController();
  #text = "";
  #selected = 0;
  /** Enter was pressed before the matches for the text had arrived. */
  #isChosen = false;
  /** @type {Resource<{total: number, items: Match[]}>} */
  #matches = new Resource(() => (this.#text.trim() ? withQuery("/search", { q: this.#text.trim() }) : null), this.scope.signal, {
    every: 0,
    events: false,
  });

  /** @returns {Result[]} */
  #results() {
    const text = this.#text.trim().toLowerCase();
    const views = destinations().filter(({ label }) => label.toLowerCase().startsWith(text));
    return [
      ...views.map((view) => ({ kind: "view", name: view.label, icon: view.icon, url: href(view.path) })),
      ...(this.#matches.data?.items ?? []).map(resultOf),
    ];
  }

  /** @param {Result | undefined} result */
  #open(result) {
    this.#isChosen = false;
    if (!result) return;
    closeDialog();
    navigate(result.url);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const total = this.#results().length;
    const step = { ArrowDown: 1, ArrowUp: total - 1, Enter: 0 }[event.key];
    if (step === undefined || event.isComposing) return;
    event.preventDefault();
    this.#selected = total && (this.#selected + step) % total;
    this.#isChosen = event.key === "Enter";
  }

  /**
   * @param {Result} result
   * @param {number} index
   */
  #option(result, index) {
    const isSelected = index === this.#selected;
    const props = {
      id: `result-${index}`,
      role: "option",
      "aria-selected": isSelected,
      onclick: () => this.#open(result),
      after: (/** @type {Element} */ item) =>
        isSelected && !item.closest("ul:hover") && item.scrollIntoView({ block: "nearest" }),
    };
    const name = h("span.spacer", result.name);
    return h("li", props, icon(result.icon), name, result.state && badge(result.state), h("span.muted", words(result.kind)));
  }

  #footer() {
    const { data, error, loading } = this.#matches;
    if (error) return error.message;
    if (data && data.total > data.items.length)
      return `${count(data.items.length)} of ${count(data.total)} matches. Type more to narrow them.`;
    return this.#results().length || loading ? "↑ ↓ to select, Enter to open" : "Nothing has this name or id.";
  }

  render() {
    this.#matches.sync();
    const results = this.#results();
    if (this.#isChosen && !this.#matches.loading) queueMicrotask(() => this.#open(results[this.#selected]));
    const input = h("input", {
      role: "combobox",
      "aria-label": "Search",
      "aria-expanded": results.length > 0,
      "aria-controls": "results",
      "aria-activedescendant": results[this.#selected] ? `result-${this.#selected}` : null,
      "data-focus": true,
      placeholder: isScoped() ? "Search agents, configs, secrets…" : "Search agents, containers, configs…",
      maxlength: 128,
      spellcheck: "false",
      onkeydown: (/** @type {KeyboardEvent} */ event) => this.#onKey(event),
      oninput: (/** @type {any} */ event) => {
        this.#text = event.target.value;
        this.#selected = 0;
        this.#isChosen = false;
      },
    });
    const options = results.map((result, index) => this.#option(result, index));
    return [
      h("div.search-box", icon("search"), input),
      h("ul.results", { id: "results", role: "listbox", "aria-label": "Results", hidden: !results.length }, options),
      h("p.search-footer", { role: "status" }, this.#footer()),
    ];
  }
}

export function openSearch() {
  const search = new Search();
  openDialog({
    label: "Search",
    class: "search",
    light: true,
    content: () => search.render(),
    onClose: () => search.scope.abort(),
  });
}
