// Numbers, sizes and times as text.

const NUMBER = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const CLOCK = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const DATE_TIME = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "long", hourCycle: "h23" });

/** @param {number} value */
export function count(value) {
  return NUMBER.format(value);
}

/**
 * Formats a measurement with about three significant digits.
 * @param {number} value
 */
export function decimal(value) {
  return Math.abs(value) >= 100 ? count(value) : SHORT.format(Math.round(value * 1000) / 1000);
}

/**
 * @param {number} value
 * @param {string} one
 * @param {string} [many]
 */
export function plural(value, one, many = `${one}s`) {
  return `${count(value)} ${value === 1 ? one : many}`;
}

/** @param {number} value */
export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(units.length - 1, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${decimal(value / 1024 ** power)} ${units[power]}`;
}

/**
 * Formats a duration in its largest unit, such as `4m`.
 * @param {number} millis
 */
export function duration(millis) {
  if (millis < 1000) return `${Math.max(0, Math.round(millis))}ms`;
  const seconds = Math.floor(millis / 1000);
  if (seconds < 60) return `${seconds}s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)}m`;
  if (seconds < 2 * 86400) return `${Math.floor(seconds / 3600)}h`;
  return `${count(Math.floor(seconds / 86400))}d`;
}

/**
 * Formats a latency.
 * @param {number} value Microseconds.
 */
export function micros(value) {
  if (value < 1000) return `${count(value)} µs`;
  return value < 1e6 ? `${decimal(value / 1000)} ms` : `${decimal(value / 1e6)} s`;
}

/** @param {number} millis Thousandths of a core. */
export function cores(millis) {
  return `${decimal(millis / 1000)} ${millis === 1000 ? "core" : "cores"}`;
}

/** @param {number} fraction */
export function percent(fraction) {
  return `${Math.round(fraction * 100)}%`;
}

/** @param {number} time Milliseconds since the Unix epoch. */
export function dateTime(time) {
  return Number.isNaN(new Date(time).getTime()) ? String(time) : DATE_TIME.format(time);
}

/** @param {number} time Milliseconds since the Unix epoch. */
export function clock(time) {
  return CLOCK.format(time);
}

/**
 * Turns an API value such as `crash_loop` into `Crash loop`.
 * @param {string} value
 */
export function words(value) {
  return value.charAt(0).toUpperCase() + value.slice(1).replaceAll("_", " ");
}
