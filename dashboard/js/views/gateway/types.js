// The API's objects, with the fields that the gateway's views use.

/** @typedef {{since: number, count: number, errors: number, p50_micros: number | null, p99_micros: number | null}} Calls */
/**
 * @typedef {object} ExposedAgent
 * @property {string} name
 * @property {string} protocol
 * @property {string} auth
 * @property {string | null} url
 * @property {string | null} host_url
 * @property {string | null} problem
 * @property {Calls} calls
 * @property {Calls[]} minutes
 */

export {};
