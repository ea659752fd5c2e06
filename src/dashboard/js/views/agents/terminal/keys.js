/**
 * Encodes keys and pasted text as xterm does.
 *
 * Plain characters are left to the browser's `input` event, which also covers dead keys, input methods and on-screen keyboards.
 */

/** @typedef {Pick<KeyboardEvent, "key" | "code" | "ctrlKey" | "altKey" | "shiftKey" | "metaKey">} Key */

const ESC = "\x1b";

/** Keys that send `CSI letter`, or `SS3 letter` in application cursor mode. */
const CURSOR_KEYS = new Map(
  Object.entries({ ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" }),
);

/** Keys that send `SS3 letter`. */
const SS3_KEYS = new Map(Object.entries({ F1: "P", F2: "Q", F3: "R", F4: "S" }));

/** Keys that send `CSI number ~`. */
const TILDE_KEYS = new Map(
  Object.entries({
    Insert: 2,
    Delete: 3,
    PageUp: 5,
    PageDown: 6,
    F5: 15,
    F6: 17,
    F7: 18,
    F8: 19,
    F9: 20,
    F10: 21,
    F11: 23,
    F12: 24,
  }),
);

/** Control characters that are not their key's code minus 64. */
const CONTROL_ALIASES = new Map(Object.entries({ " ": 0, 2: 0, 3: 27, 4: 28, 5: 29, 6: 30, 7: 31, "/": 31, 8: 127, "?": 127 }));

/**
 * The text that a key sends, or null if the browser should handle the key.
 * @param {Key} event
 * @param {boolean} applicationCursor whether the program has turned on application cursor keys
 * @returns {string | null}
 */
export function encodeKey(event, applicationCursor) {
  const { key, ctrlKey, altKey, shiftKey, metaKey } = event;
  const isClipboard = key === "Insert" ? ctrlKey || shiftKey : ctrlKey && shiftKey && /^[a-z]$/i.test(key);
  if (metaKey || isClipboard) return null;

  const modifiers = 1 + Number(shiftKey) + 2 * Number(altKey) + 4 * Number(ctrlKey);
  const letter = CURSOR_KEYS.get(key) ?? SS3_KEYS.get(key);
  if (letter && modifiers > 1) return `${ESC}[1;${modifiers}${letter}`;
  if (letter) return `${ESC}${applicationCursor || SS3_KEYS.has(key) ? "O" : "["}${letter}`;
  const number = TILDE_KEYS.get(key);
  if (number) return modifiers > 1 ? `${ESC}[${number};${modifiers}~` : `${ESC}[${number}~`;

  const text = editingKey(event) ?? modifiedCharacter(event);
  return text !== null && altKey ? ESC + text : text;
}

/** @param {Key} event */
function editingKey({ key, ctrlKey, shiftKey }) {
  if (key === "Enter") return "\r";
  if (key === "Escape") return ESC;
  if (key === "Backspace") return ctrlKey ? "\b" : "\x7f";
  if (key === "Tab" && !ctrlKey) return shiftKey ? `${ESC}[Z` : "\t";
  return null;
}

/** @param {Key} event */
function modifiedCharacter({ key, code, ctrlKey, altKey }) {
  // Windows reports AltGr as Ctrl and Alt, and that combination types characters such as `@`.
  if (key.length !== 1 || ctrlKey === altKey) return null;
  // On macOS, Option types characters such as `å` and `|`. Only a letter or digit that it left alone counts as Meta.
  if (altKey) return /^[a-z0-9.]$/i.test(key) ? key : null;
  // In a non-Latin layout, Ctrl+C is the key in the position of C.
  const latin = key > "~" && code.startsWith("Key") ? code.slice(3) : key.toUpperCase();
  const control = CONTROL_ALIASES.get(latin) ?? (latin >= "@" && latin <= "_" ? latin.charCodeAt(0) - 64 : null);
  return control === null ? null : String.fromCharCode(control);
}

/**
 * The text that a paste sends. Escape characters are removed, so that pasted text cannot end the brackets or act as keys.
 * @param {string} text
 * @param {boolean} bracketed whether the program has turned on bracketed paste
 */
export function encodePaste(text, bracketed) {
  const plain = text.replace(/\r?\n/g, "\r").replaceAll(ESC, "");
  return bracketed ? `${ESC}[200~${plain}${ESC}[201~` : plain;
}
