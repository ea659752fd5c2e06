/** A line diff, by longest common subsequence. */

/** @typedef {{ kind: "same" | "added" | "removed", text: string }} DiffLine */
/** @typedef {DiffLine | { kind: "skipped", count: number }} DiffRow */

/** The largest table that is computed. A larger change is reported as a removal and an addition of the whole range. */
const MAX_CELLS = 4_000_000;

/** Unchanged lines that are kept on each side of a change. */
const CONTEXT_LINES = 3;

/**
 * @param {string} before
 * @param {string} after
 * @returns {DiffLine[]}
 */
export function diffLines(before, after) {
  const [old, next] = [before, after].map((text) => (text === "" ? [] : text.split("\n")));
  const shortest = Math.min(old.length, next.length);
  let head = 0;
  while (head < shortest && old[head] === next[head]) head++;
  let tail = 0;
  while (tail < shortest - head && old.at(-1 - tail) === next.at(-1 - tail)) tail++;
  return [
    ...marked("same", old.slice(0, head)),
    ...align(old.slice(head, old.length - tail), next.slice(head, next.length - tail)),
    ...marked("same", old.slice(old.length - tail)),
  ];
}

/**
 * @param {DiffLine["kind"]} kind
 * @param {string[]} lines
 * @returns {DiffLine[]}
 */
function marked(kind, lines) {
  return lines.map((text) => ({ kind, text }));
}

/**
 * @param {string[]} old
 * @param {string[]} next
 * @returns {DiffLine[]}
 */
function align(old, next) {
  /** @type {DiffLine[]} */
  const lines = [];
  const width = next.length + 1;
  let [i, j] = [0, 0];
  if ((old.length + 1) * width <= MAX_CELLS) {
    // common[i * width + j] is the length of the longest common subsequence of old[i..] and next[j..].
    const common = new Uint16Array((old.length + 1) * width);
    for (let row = old.length - 1; row >= 0; row--) {
      for (let column = next.length - 1; column >= 0; column--) {
        const at = row * width + column;
        common[at] = old[row] === next[column] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
      }
    }
    while (i < old.length && j < next.length) {
      if (old[i] === next[j]) {
        lines.push({ kind: "same", text: old[i++] });
        j++;
      } else if (common[(i + 1) * width + j] >= common[i * width + j + 1]) {
        lines.push({ kind: "removed", text: old[i++] });
      } else {
        lines.push({ kind: "added", text: next[j++] });
      }
    }
  }
  return [...lines, ...marked("removed", old.slice(i)), ...marked("added", next.slice(j))];
}

/**
 * Replaces each run of unchanged lines that is far from any change with its length.
 * @param {DiffLine[]} lines
 * @returns {DiffRow[]}
 */
export function collapse(lines) {
  /** @type {DiffRow[]} */
  const rows = [];
  lines.forEach((line, index) => {
    const nearby = lines.slice(Math.max(0, index - CONTEXT_LINES), index + CONTEXT_LINES + 1);
    const last = rows.at(-1);
    if (nearby.some(({ kind }) => kind !== "same")) rows.push(line);
    else if (last?.kind === "skipped") last.count++;
    else rows.push({ kind: "skipped", count: 1 });
  });
  return rows;
}
