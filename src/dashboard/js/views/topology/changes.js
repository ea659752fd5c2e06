// Failovers and moves, found by comparing each topology with the one before it.

const MAX_CHANGES = 8;
const MARK_TIME = 10_000;

/** @typedef {{id: number, at: number, icon: string, text: string, replica?: string}} Change */

export class ChangeLog {
  /** @type {Change[]} Newest first. */
  changes = [];
  /** @type {any} */
  #previous = null;
  /** @type {number | null} The last known leader; there is none during an election. */
  #leader = null;
  /** @type {Map<string, string[]>} The containers of each replica. During a migration there may be two. */
  #places = new Map();
  #lastId = 0;

  /** @param {any} topology */
  observe(topology) {
    if (topology === this.#previous) return;
    for (const { id, healthy } of topology.managers) {
      const before = this.#previous?.managers.find((/** @type {any} */ other) => other.id === id);
      if (before && before.healthy !== healthy) this.#add("manager", `Manager ${id} is ${healthy ? "back" : "down"}`);
    }
    const { leader } = topology;
    if (leader !== null && this.#leader !== null && leader !== this.#leader) {
      this.#add("leader", `Manager ${leader} took over from manager ${this.#leader} as the leader`);
    }
    this.#leader = leader ?? this.#leader;
    this.#observePlaces(topology.groups);
    this.#previous = topology;
  }

  /** Returns the changes that are still marked on the map. */
  recent() {
    return this.changes.filter((change) => Date.now() - change.at < MARK_TIME);
  }

  /** @param {import("./layout.js").Group[]} groups */
  #observePlaces(groups) {
    /** @type {Map<string, string[]>} */
    const places = new Map();
    for (const member of groups.flatMap((group) => group.members ?? [])) {
      for (const { name, replica } of member.replicas) {
        const key = `${name}/${replica}`;
        places.set(key, [...(places.get(key) ?? []), member.name]);
      }
    }
    for (const [replica, containers] of places) {
      const before = this.#places.get(replica);
      const arrived = before && containers.find((name) => !before.includes(name));
      if (arrived) this.#add("migrate", `${replica} moved from ${before[0]} to ${arrived}`, replica);
    }
    this.#places = places;
  }

  /**
   * @param {string} icon
   * @param {string} text
   * @param {string} [replica]
   */
  #add(icon, text, replica) {
    this.changes = [{ id: ++this.#lastId, at: Date.now(), icon, text, replica }, ...this.changes].slice(0, MAX_CHANGES);
  }
}
