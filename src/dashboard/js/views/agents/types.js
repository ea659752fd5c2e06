// The API's objects, with the fields that the agent views use.

/** @typedef {{state: string, reason: string, from: number, stepped_at: number, obstacle: string | null}} Rollout */
/**
 * @typedef {object} Replica
 * @property {number} ordinal
 * @property {string | null} placement
 * @property {string | null} container_name
 * @property {number | null} generation
 * @property {string} state
 * @property {boolean} [sleeping]
 * @property {string} reason
 * @property {number} restarts
 * @property {string | null} [migration]
 * @property {{at: number, saved_at: number | null, sync?: boolean}} [went_back]
 * @property {string} [save_failure]
 */
/**
 * @typedef {{number: number, due: number | null, started_at: number, ended_at: number | null, result: string,
 *   exit_code: number | null, attempts?: number}} Run
 */
/**
 * @typedef {object} Agent
 * @property {string} id
 * @property {string} name
 * @property {number} version
 * @property {string} state
 * @property {boolean} [sleeping]
 * @property {string} reason
 * @property {string} desired
 * @property {number} generation
 * @property {number} restarts
 * @property {{running: number, updated: number}} counts
 * @property {Rollout | null} rollout
 * @property {Replica[]} replicas
 * @property {{next_run: number | null, runs: Run[]}} [schedule]
 * @property {number} deployed_at
 * @property {Record<string, any>} spec
 */
/**
 * @typedef {{replica: number, version: number, bytes: number, sha256: string, epoch: number | null, saved_at: number,
 *   generation?: number, restoring?: boolean, restored_from?: number, lag_millis?: number}} Checkpoint
 */
/** @typedef {{container: string, container_name: string | null, fits: boolean, verdict: string, why: {verdict: string}}} Verdict */
/** @typedef {{agent: Agent | null, stops: number, explanation: Verdict[]}} DryRun */
/**
 * A tab of an agent's view. It is set up once, and rendered with the current agent.
 * @typedef {(page: import("../../core/page.js").Page, name: string) => (agent: Agent) => import("../../core/dom.js").Child} Tab
 */

export {};
