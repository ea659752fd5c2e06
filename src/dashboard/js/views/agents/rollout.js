// The state and progress of an agent's rollout.

import { h } from "../../core/dom.js";
import { count } from "../../core/format.js";
import { actionButton } from "../../ui/action.js";
import { badge, toneOf } from "../../ui/badge.js";
import { card, notice } from "../../ui/layout.js";
import { progress } from "../../ui/meter.js";
import { age, reasonText } from "../../ui/text.js";
import { rollBack } from "./actions.js";

/** @type {Record<string, string>} */
const LABELS = { rolling: "Rolling out", paused: "Rollout paused", reverting: "Reverting", reverted: "Reverted" };

/** @param {import("./types.js").Rollout} rollout */
function stateOf({ state }) {
  return state === "paused" ? "rollout_paused" : state;
}

/**
 * Returns nothing for a rollout that has succeeded.
 * @param {import("./types.js").Rollout | null} rollout
 */
export function rolloutBadge(rollout) {
  return rollout && rollout.state !== "done" && badge(stateOf(rollout), { label: LABELS[rollout.state] });
}

/** @param {import("./types.js").Agent} agent */
export function rolloutCard(agent) {
  const { rollout, counts, spec } = agent;
  if (!rollout || rollout.state === "done") return null;
  const text = `${count(counts.updated)} of ${count(spec.replicas)} replicas updated`;
  const canUndo = rollout.state === "rolling" || rollout.state === "paused";
  return card(
    {
      title: [`Rollout of generation ${agent.generation}`, rolloutBadge(rollout)],
      actions: [
        h("span.muted", "Last step ", age(rollout.stepped_at)),
        canUndo && actionButton(rollBack(agent), { small: true }),
      ],
    },
    progress({ value: counts.updated, max: spec.replicas, label: "Rollout progress", text, tone: toneOf(stateOf(rollout)) }),
    rollout.reason && h("p.muted.wrap", reasonText(rollout.reason)),
    rollout.obstacle && notice("warn", "The next replica cannot be replaced: ", reasonText(rollout.obstacle)),
  );
}
