/** A three-way merge of JSON values, for edits that crossed. Objects merge by key; arrays and scalars are replaced whole. */

/**
 * @param {unknown} value
 * @returns {value is Record<string, unknown>}
 */
export function isObject(value) {
  return typeof value === "object" && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}

/**
 * Applies the changes from `base` to `mine` on top of `theirs`. Where both changed a field, `mine` wins.
 * @param {unknown} base
 * @param {unknown} mine
 * @param {unknown} theirs
 * @returns {{ value: unknown, conflicts: string[] }} the result, and the paths of the fields that both changed
 */
export function merge(base, mine, theirs) {
  /** @type {string[]} */
  const conflicts = [];
  /** @type {(base: unknown, mine: unknown, theirs: unknown, path: string[]) => unknown} */
  const walk = (base, mine, theirs, path) => {
    if (isObject(mine) && isObject(theirs)) {
      const [old, left, right] = [isObject(base) ? base : {}, mine, theirs].map((side) => new Map(Object.entries(side)));
      const keys = [...new Set([...right.keys(), ...left.keys()])];
      const fields = keys.map((key) => [key, walk(old.get(key), left.get(key), right.get(key), [...path, key])]);
      return Object.fromEntries(fields.filter(([, value]) => value !== undefined));
    }
    const [old, left, right] = [base, mine, theirs].map((side) => JSON.stringify(side));
    if (left === old) return theirs;
    if (right !== old && right !== left) conflicts.push(path.join("."));
    return mine;
  };
  return { value: walk(base, mine, theirs, []), conflicts };
}
