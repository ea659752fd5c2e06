// Line icons on a grid of 16 by 16.

import { h } from "../core/dom.js";

/**
 * @param {number} x
 * @param {number} y
 * @param {number} r
 */
const circle = (x, y, r) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;

/**
 * @param {number} x
 * @param {number} y
 * @param {number} width
 * @param {number} height
 */
const box = (x, y, width, height) =>
  `M${x + 1} ${y}h${width - 2}q1 0 1 1v${height - 2}q0 1-1 1h${2 - width}q-1 0-1-1v${2 - height}q0-1 1-1z`;

const RING = circle(8, 8, 6);

/** @type {Record<string, string>} */
const PATHS = {
  overview: box(2, 2, 5, 7) + box(9.5, 2, 4.5, 3.5) + box(9.5, 8, 4.5, 6) + box(2, 11.5, 5, 2.5),
  topology: `${circle(8, 3.5, 1.8)}${circle(3.2, 12.2, 1.8)}${circle(12.8, 12.2, 1.8)}M7 5.2l-2.9 5.3M9 5.2l2.9 5.3M5.2 12.2h5.6`,
  agent: `${box(2.5, 5, 11, 8.5)}M8 5V2.2M6 8.5v1.3M10 8.5v1.3`,
  container: "M8 1.8l5.6 3v6.4l-5.6 3-5.6-3V4.8zM2.6 4.9L8 7.8l5.4-2.9M8 7.8V14",
  engine: `${box(2, 2.5, 12, 4.5)}${box(2, 9, 12, 4.5)}M4.7 4.75h.1M4.7 11.25h.1`,
  pool: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  namespace: "M2 3.5h4.3l1.5 1.8H14V13H2z",
  discovery: `M12.2 3.8A6 6 0 1 0 14 8M10.1 5.9A3 3 0 1 0 11 8M8 8l5.2-5.2`,
  message: `${box(2, 3.5, 12, 9.5)}M2.4 4.5L8 8.8l5.6-4.3`,
  inbox: "M2 9l1.8-6h8.4L14 9v4H2zM2 9h3.5l1 1.7h3l1-1.7H14",
  events: "M1.5 8h3l2-5 3 10 2-5h3",
  audit: "M8 1.8l5 1.9v4.1c0 3-2 5.2-5 6.4-3-1.2-5-3.4-5-6.4V3.7zM5.9 8l1.5 1.5 2.8-3",
  config: `M2 4.5h5.5M11.5 4.5H14M2 11.5h2.5M8.5 11.5H14${circle(9.5, 4.5, 1.8)}${circle(6.5, 11.5, 1.8)}`,
  secret: `${box(3, 7, 10, 7)}M5.3 7V4.8a2.7 2.7 0 0 1 5.4 0V7`,
  gateway: `${circle(8, 8, 6)}M2 8h12M8 2c-3.2 3.4-3.2 8.6 0 12M8 2c3.2 3.4 3.2 8.6 0 12`,
  token: `${circle(5, 11, 2.8)}M7 9l6.5-6.5M11.3 4.7l2 2M9.3 6.7l1.5 1.5`,
  manager: `${RING}${circle(8, 8, 2)}`,
  leader: "M2.5 12.5L1.8 4.5l3.4 2.7L8 3l2.8 4.2 3.4-2.7-.7 8z",
  search: `${circle(7, 7, 4.5)}M10.5 10.5L14 14`,
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  more: circle(3, 8, 0.5) + circle(8, 8, 0.5) + circle(13, 8, 0.5),
  close: "M4 4l8 8M12 4l-8 8",
  check: "M3 8.5l3.2 3.2L13 4.5",
  plus: "M8 3v10M3 8h10",
  copy: `${box(5.5, 5.5, 8.5, 8.5)}M10.5 3.2V3q0-1-1-1H3Q2 2 2 3v6.5q0 1 1 1h.2`,
  left: "M10 3.5L5.5 8l4.5 4.5",
  right: "M6 3.5L10.5 8 6 12.5",
  up: "M8 13V3M4 7l4-4 4 4",
  down: "M8 3v10M4 9l4 4 4-4",
  migrate: "M2 5h11M10.5 2.5L13 5l-2.5 2.5M14 11H3M5.5 8.5L3 11l2.5 2.5",
  download: "M8 2v8M4.8 7L8 10.2 11.2 7M2.5 13.5h11",
  upload: "M8 10.5v-8M4.8 5.5L8 2.3l3.2 3.2M2.5 13.5h11",
  edit: "M2.5 13.5l.6-3 7.9-7.9 2.4 2.4-7.9 7.9zM9.3 4.3l2.4 2.4",
  trash: "M2.5 4.3h11M6 4.3V2.3h4v2M4 4.3l.6 9.4h6.8l.6-9.4",
  play: "M4.5 2.8v10.4L13 8z",
  pause: "M5.5 3v10M10.5 3v10",
  stop: box(3.5, 3.5, 9, 9),
  restart: "M13.2 9.5A5.4 5.4 0 1 1 12.4 4.9M13 2v3.4H9.6",
  rollback: "M5.5 2.5l-3 3 3 3M2.5 5.5h7a4 4 0 0 1 0 8H6",
  scale: "M9.5 2.5h4v4M13.5 2.5L9.3 6.7M6.5 13.5h-4v-4M2.5 13.5l4.2-4.2",
  send: "M14 2L7 9M14 2l-4.3 12L7 9 2 6.3z",
  terminal: "M3 4.5L6.5 8 3 11.5M8.5 12H13",
  label: "M2.3 2.3h5.4l6 6-5.4 5.4-6-6zM5.3 5.3h.1",
  cordon: `${RING}M3.8 3.8l8.4 8.4`,
  leave: "M6.5 2.5h-4v11h4M6.5 8H14M11 5l3 3-3 3",
  emergency: "M5.5 2h5L14 5.5v5L10.5 14h-5L2 10.5v-5zM5.5 8h5",
  sun: `${circle(8, 8, 2.6)}M8 1.5v1.2M8 13.3v1.2M1.5 8h1.2M13.3 8h1.2M3.4 3.4l.9.9M11.7 11.7l.9.9M3.4 12.6l.9-.9M11.7 4.3l.9-.9`,
  moon: "M13.5 9.5A5.8 5.8 0 1 1 6.5 2.5a5 5 0 0 0 7 7z",
  system: `${box(2, 2.5, 12, 8.5)}M5.5 13.7h5M8 11v2.7`,
  help: `${RING}M6.3 6.5a1.75 1.75 0 1 1 2.5 1.6q-.8.4-.8 1M8 11.2v.1`,
  info: `${RING}M8 7.5V11M8 5.1v.1`,
  ok: `${RING}M5.4 8.2l1.8 1.8 3.4-3.7`,
  warn: "M8 2.2l6.3 11H1.7zM8 6.7v2.6M8 11.2v.1",
  bad: `${RING}M6 6l4 4M10 6l-4 4`,
  busy: `${RING}M8 4.8V8l2.2 1.4`,
  idle: `${RING}M5.7 8h4.6`,
  paused: `${RING}M6.5 6v4M9.5 6v4`,
};

/**
 * Returns a decorative icon; the text next to it carries the meaning.
 * @param {string} name
 * @param {import("../core/dom.js").Props} [props]
 */
export function icon(name, props) {
  const size = { width: 16, height: 16, viewBox: "0 0 16 16" };
  return h("svg.icon", { ...size, "aria-hidden": true, ...props }, h("path", { d: PATHS[name] ?? RING }));
}
