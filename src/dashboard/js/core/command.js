// Command lines that can be pasted into a shell.

import { visible } from "./dom.js";

/**
 * An argument. Arrays are flattened, `{raw}` is not quoted, and `false`, null and the empty string are left out.
 * @typedef {string | number | boolean | null | undefined | {raw: string} | Arguments} Argument
 */
/** @typedef {Argument[]} Arguments */

/** @param {string} word */
function quote(word) {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  if (visible(word) === word) return `'${word.replaceAll("'", "'\\''")}'`;
  // Invisible characters are written as bytes, so that the displayed command is the one that runs.
  const escaped = [...word].map((character) => {
    if (visible(character) === character) return character.replace(/['\\]/, "\\$&");
    return [...new TextEncoder().encode(character)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  });
  return `$'${escaped.join("")}'`;
}

/**
 * @param {Argument} argument
 * @returns {string[]}
 */
function shellWords(argument) {
  if (Array.isArray(argument)) return argument.flatMap(shellWords);
  if (argument === null || argument === undefined || argument === "" || typeof argument === "boolean") return [];
  return [typeof argument === "object" ? argument.raw : quote(String(argument))];
}

/**
 * Joins arguments as a shell would read them.
 * @param {Arguments} args
 */
export function shellText(args) {
  return shellWords(args).join(" ");
}

/**
 * Returns the `quorate` command with these arguments.
 * @param {Arguments} args
 */
export function commandText(args) {
  return shellText(["quorate", args]);
}

/**
 * Returns an option with its value, or nothing if the value is empty.
 * @param {string} name
 * @param {string | number | null | undefined} value
 * @returns {Arguments}
 */
export function option(name, value) {
  if (value === null || value === undefined || value === "") return [];
  // A separate value that starts with a dash would be read as another option.
  return String(value).startsWith("-") ? [`${name}=${value}`] : [name, value];
}
