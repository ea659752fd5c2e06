// The API's objects, with the fields that the gateway's views use.

/**
 * @typedef {object} Calls
 * @property {number} since
 * @property {number} count
 * @property {number} errors
 * @property {number} refused_signatures
 * @property {number | null} p50_micros
 * @property {number | null} p99_micros
 */
/**
 * @typedef {object} ExposedAgent
 * @property {string} name
 * @property {string} protocol
 * @property {string} auth
 * @property {string | null} url
 * @property {string | null} host_url
 * @property {string[]} [custom_urls]
 * @property {{problem: string | null}[]} [certificates]
 * @property {string | null} problem
 * @property {Calls} calls
 * @property {Calls[]} minutes
 */

export {};
