// The geometry of the map, in pixels. Managers form a column, and each container or closed group is a row to their right.
// On a narrow screen the rows are below the managers.

/** @typedef {{x: number, y: number, width: number, height: number}} Box */
/** @typedef {{id: string, name: string, replica: number, state: string}} Replica */
/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} name
 * @property {string} state
 * @property {number | null} session
 * @property {number | null} round_trip_micros
 * @property {boolean} cordoned
 * @property {string | null} drain
 * @property {number} total_replicas
 * @property {Replica[]} replicas
 */
/**
 * @typedef {object} Group
 * @property {string} key
 * @property {import("../../ui/meter.js").Counts} containers
 * @property {import("../../ui/meter.js").Counts} replicas
 * @property {Record<string, number>} sessions
 * @property {number | null} round_trip_median_micros
 * @property {Member[] | null} members
 */
/** @typedef {{member: Member, box: Box, replicas: {replica: Replica, box: Box}[], rest: Box | null}} Row */
/** @typedef {{group: Group, box: Box, rows: Row[] | null}} Frame The rows are null if the group is closed. */

const MARGIN = 20;
const NARROW = 820;
const MANAGER = { x: 128, width: 164, height: 76, pitch: 116 };
const HEADER = 40;
const CLOSED_GROUP = 78;
const CONTAINER = { width: 190, height: 46 };
const PILL = { width: 118, height: 22, gap: 5 };
const MAX_PILL_LINES = 3;
const GAP = 8;

/**
 * @param {Member} member
 * @param {number} x
 * @param {number} y
 * @param {number} width
 * @returns {Row}
 */
function placeRow(member, x, y, width) {
  const isStacked = width < CONTAINER.width + 2 * PILL.width;
  const [left, top] = isStacked ? [x + GAP, y + CONTAINER.height] : [x + CONTAINER.width, y + 12];
  const room = x + width - GAP - left + PILL.gap;
  const columns = Math.max(1, Math.floor(room / (PILL.width + PILL.gap)));
  const slots = Math.min(columns * MAX_PILL_LINES, member.replicas.length + 1);
  const shown = member.total_replicas > slots ? slots - 1 : Math.min(member.total_replicas, member.replicas.length);
  const slot = (/** @type {number} */ index) => ({
    x: left + ((index % columns) * room) / columns,
    y: top + Math.floor(index / columns) * (PILL.height + PILL.gap),
    width: room / columns - PILL.gap,
    height: PILL.height,
  });
  const replicas = member.replicas
    .slice(0, shown)
    .sort((a, b) => a.name.localeCompare(b.name) || a.replica - b.replica)
    .map((replica, index) => ({ replica, box: slot(index) }));
  const rest = shown < member.total_replicas ? slot(shown) : null;
  const last = rest ?? replicas.at(-1)?.box;
  return { member, box: { x, y, width, height: last ? last.y + PILL.height + 12 - y : CONTAINER.height }, replicas, rest };
}

/**
 * @param {Group} group
 * @param {boolean} isOpen
 * @param {Omit<Box, "height">} place
 * @returns {Frame}
 */
function placeGroup(group, isOpen, place) {
  if (!group.containers.total) return { group, box: { ...place, height: HEADER }, rows: [] };
  if (!isOpen || !group.members) return { group, box: { ...place, height: CLOSED_GROUP }, rows: null };
  let y = place.y + HEADER;
  const rows = group.members
    .toSorted((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }))
    .map((member) => {
      const row = placeRow(member, place.x + GAP, y, place.width - 2 * GAP);
      y += row.box.height + GAP;
      return row;
    });
  return { group, box: { ...place, height: y - place.y }, rows };
}

/**
 * @param {{managers: {id: number}[], groups: Group[]}} topology
 * @param {boolean} isOpen Whether groups show their containers.
 * @param {number} width
 */
export function layOut({ managers, groups }, isOpen, width) {
  const isNarrow = width < NARROW;
  const column = (managers.length - 1) * MANAGER.pitch + MANAGER.height;
  const margin = isNarrow ? GAP : MARGIN;
  const x = isNarrow ? margin : MANAGER.x + MANAGER.width + Math.min(200, width / 9);
  let y = isNarrow ? column + 2 * MARGIN : MARGIN;
  // The API sorts the worst groups first, which would move them around as their states change.
  const frames = groups
    .toSorted((a, b) => Number(!a.key) - Number(!b.key) || a.key.localeCompare(b.key, "en", { numeric: true }))
    .map((group) => {
      const frame = placeGroup(group, isOpen, { x, y, width: width - x - margin });
      y += frame.box.height + 12;
      return frame;
    });
  const height = Math.max(y + GAP, column + 2 * MARGIN);
  const top = isNarrow ? MARGIN : Math.max(MARGIN, (Math.min(height, 560) - column) / 2);
  /** @type {Map<number, Box>} */
  const managerBoxes = new Map(
    managers.map(({ id }, index) => [
      id,
      { x: MANAGER.x, y: top + index * MANAGER.pitch, width: MANAGER.width, height: MANAGER.height },
    ]),
  );
  return { width, height, isNarrow, managers: managerBoxes, frames };
}

/** @typedef {ReturnType<typeof layOut>} Layout */
