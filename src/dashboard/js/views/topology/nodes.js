// The boxes of the map. They are ordinary links on top of the SVG, so they work with a keyboard and a screen reader.

import { h } from "../../core/dom.js";
import { count, micros, plural, words } from "../../core/format.js";
import { href, hrefWith, objectHref } from "../../core/router.js";
import { badge, toneOf } from "../../ui/badge.js";
import { icon } from "../../ui/icons.js";
import { describeStates, presentStates, stateBar } from "../../ui/meter.js";
import { roleOf } from "../overview/managers.js";
import { roundTrip } from "./edges.js";

/** @typedef {import("./layout.js").Box} Box */
/** @typedef {import("./layout.js").Layout} Layout */

/** The value of `group` in the URL for the containers that are in no group. */
export const UNGROUPED = "(none)";

/** @param {Box} box */
function place({ x, y, width, height }) {
  return { translate: `${Math.round(x)}px ${y}px`, width: `${Math.round(width)}px`, height: `${height}px` };
}

/**
 * @param {any} topology
 * @param {Layout} layout
 * @param {(id: number | null) => void} highlight
 */
export function managerNodes({ managers, leader, sessions }, layout, highlight) {
  return [...layout.managers.values()].map((box, index) => {
    const manager = managers[index];
    const { id, healthy } = manager;
    const times = managers.flatMap((/** @type {any} */ other) => {
      const time = other === manager || !healthy ? null : roundTrip(manager, other);
      return time === null ? [] : `${micros(time)} to manager ${other.id}`;
    });
    const props = {
      key: id,
      class: healthy ? id === leader && "leading" : "down",
      style: place(box),
      role: "group",
      tabindex: 0,
      "aria-label": `Manager ${id}`,
      onpointerenter: () => highlight(id),
      onfocus: () => highlight(id),
      onpointerleave: () => highlight(null),
      onblur: () => highlight(null),
    };
    const state = healthy ? roleOf({ leader: id === leader, voter: manager.voter }) : badge("down", { tone: "bad" });
    return h(
      "div.node.manager",
      props,
      h("p.node-title", h("strong", `Manager ${id}`), state),
      h("p.muted", { title: manager.api }, manager.api),
      h("p.muted", plural(sessions[id] ?? 0, "runner")),
      h("p.sr-only", times.join(", ")),
    );
  });
}

/**
 * @param {string} key
 * @param {string} groupBy
 */
function groupTitle(key, groupBy) {
  if (groupBy === "engine") return key || "No engine";
  if (groupBy === "machine") return key ? `Machine ${key}` : "Unknown machine";
  if (groupBy === "manager") return key ? `Manager ${key}` : "Not connected";
  const label = groupBy.slice("label:".length);
  return key ? `${label}=${key}` : `No label ${label}`;
}

/**
 * @param {import("./layout.js").Frame} frame
 * @param {any[]} engines
 * @param {string} groupBy
 */
export function groupNode({ group, box, rows }, engines, groupBy) {
  const { key, containers, replicas, round_trip_median_micros: median } = group;
  const engine = groupBy === "engine" && engines.find(({ name }) => name === key);
  const title = groupTitle(key, groupBy);
  const url = rows ? engine && objectHref("engine", key) : hrefWith({ group: key || UNGROUPED, page: null });
  const engineTime = engine?.round_trip_micros ? `engine ${micros(engine.round_trip_micros)}` : null;
  const facts = [plural(containers.total, "container"), plural(replicas.total, "replica"), engineTime];
  const states = [describeStates(containers), median !== null && `median ${micros(median)}`].filter(Boolean).join(" · ");
  const failing = presentStates(replicas).reduce((sum, [state, number]) => sum + (toneOf(state) === "bad" ? number : 0), 0);
  return h(
    "div.node.group",
    { key, class: !rows && "closed", style: place(box) },
    h(
      "p.node-title",
      icon(groupBy.split(":")[0]),
      url ? h("a.name", { href: url }, title) : h("strong", title),
      engine && badge(engine.state),
      !rows && failing > 0 && badge("failed", { label: plural(failing, "failed replica") }),
      h("span.muted.facts", facts.filter(Boolean).join(" · ")),
    ),
    !rows && [stateBar(containers), h("p.muted", states)],
  );
}

/** @param {import("./layout.js").Row} row */
export function containerNode({ member, box }) {
  const { name, state, session, round_trip_micros: time } = member;
  const condition = member.drain === "paused" ? "drain_paused" : (member.drain ?? (member.cordoned ? "cordoned" : null));
  const status = state === "ready" ? condition : state;
  const link = session === null ? [] : [`manager ${session}`, time !== null && micros(time)];
  const facts = status ? [words(status), link[0]] : link;
  const tone = status === "drained" ? "idle" : toneOf(status ?? state);
  return h(
    "div.node.container",
    {
      key: member.id,
      class: `tone-${tone}`,
      style: place(box),
      role: "group",
      "aria-label": `${name}, ${words(status ?? state)}`,
    },
    icon(tone),
    h("a.name", { href: objectHref("container", name), title: name }, name),
    h("p.muted", facts.filter(Boolean).join(" · ")),
  );
}

/**
 * A replica keeps its element when it changes containers, so it glides to its new place.
 * @param {import("./layout.js").Row} row
 * @param {(name: string) => boolean} isMoving
 */
export function replicaNodes({ member, replicas, rest }, isMoving) {
  const pills = replicas.map(({ replica: { name, replica, state }, box }) => {
    const text = `${name}/${replica}`;
    const label = `${text} in ${member.name}, ${words(state)}`;
    const classes = `tone-${toneOf(state)} ${isMoving(text) ? "moving" : ""}`;
    const props = {
      key: text,
      class: classes,
      style: place(box),
      href: objectHref("agent", name),
      title: label,
      "aria-label": label,
    };
    return h("a.node.replica", props, icon(toneOf(state)), h("span", name), h("span.muted", `/${replica}`));
  });
  if (!rest) return pills;
  const props = { key: member.id, style: place(rest), href: href(`/containers/${member.name}/agents`) };
  return [...pills, h("a.node.replica.rest", props, `${count(member.total_replicas - replicas.length)} more`)];
}
