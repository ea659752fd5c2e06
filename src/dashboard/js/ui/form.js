// Labelled form fields that write to a plain object.

import { h } from "../core/dom.js";

/** @typedef {Record<string, any>} Values */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {"text" | "number" | "password" | "textarea" | "checkbox" | "select"} [type]
 * @property {string | number | boolean | null} [value] The initial value.
 * @property {boolean} [required]
 * @property {number} [min]
 * @property {number} [max]
 * @property {number} [rows]
 * @property {boolean} [half] Shares its row of a dialog with the next field.
 * @property {(string | number)[][]} [options] Values with their labels.
 * @property {string} [placeholder]
 * @property {import("../core/dom.js").Child} [help]
 * @property {(values: Values) => boolean} [when] Hides the field while it returns false.
 */

/** @type {WeakMap<Values, number>} */
const formIds = new WeakMap();
let lastFormId = 0;

/**
 * @param {Field[]} fields
 * @returns {Values}
 */
export function initialValues(fields) {
  const blank = (/** @type {Field} */ { type, options }) =>
    type === "number" ? null : type === "checkbox" ? false : (options?.[0]?.[0] ?? "");
  return Object.fromEntries(fields.map((field) => [field.name, field.value ?? blank(field)]));
}

/**
 * @param {Field} field
 * @param {Values} values
 * @param {import("../core/dom.js").Props} identity
 */
function control({ name, type = "text", required, min, max, rows = 4, options = [], placeholder }, values, identity) {
  const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => {
    if (type === "number") values[name] = target.value === "" ? null : target.valueAsNumber;
    else values[name] = type === "checkbox" ? target.checked : target.value;
  };
  const props = { ...identity, name, required, oninput };
  if (type === "checkbox") return h("input", { ...props, type, checked: values[name] });
  const typed = { ...props, value: values[name], placeholder, autocomplete: "off", autocapitalize: "off", spellcheck: "false" };
  if (type === "textarea") return h("textarea.input", { ...typed, rows });
  if (type !== "select") return h("input.input", { ...typed, type, min, max });
  const choices = options.map(([value, label]) => h("option", { key: value, value }, label));
  return h("select.input", { ...props, value: values[name] }, choices);
}

/**
 * @param {Field} definition
 * @param {Values} values
 */
export function field(definition, values) {
  if (definition.when && !definition.when(values)) return null;
  if (!formIds.has(values)) formIds.set(values, ++lastFormId);
  const id = `field-${formIds.get(values)}-${definition.name}`;
  const { label, help, type } = definition;
  return h(
    "div.field",
    { key: definition.name, class: type === "checkbox" ? "inline" : definition.half && "half" },
    h("label", { for: id }, label),
    control(definition, values, { id, "aria-describedby": help ? `${id}-help` : null }),
    help && h("p.help", { id: `${id}-help` }, help),
  );
}

/**
 * Returns the lines of a text area, trimmed and without the blank ones.
 * @param {string} text
 */
export function lines(text) {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
}

/**
 * Returns the items of a list that is separated by commas or spaces.
 * @param {string} text
 */
export function listItems(text) {
  return text.split(/[\s,]+/).filter(Boolean);
}
