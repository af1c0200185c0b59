// Layered layout of a directed acyclic graph whose edges all point to a later rank.

/** @typedef {{id: string, rank: number, width: number}} Vertex */
/** A vertex or a bend of an edge. `x` is its center. */
/** @typedef {{id?: string, layer: number, width: number, x: number, above: Placed[], below: Placed[]}} Placed */

/** The horizontal space between two vertices. */
const GAP = 18;
/** The number of passes that move vertices towards their neighbors. */
const SWEEPS = 9;

/**
 * The vertices that can be reached from `start` along edges, including those.
 * @param {Iterable<string>} start
 * @param {string[][]} edges
 */
export function reach(start, edges) {
  const [next, reached] = [Map.groupBy(edges, ([from]) => from), new Set(start)];
  // A set's iterator also visits the entries that are added meanwhile.
  for (const id of reached) for (const [, to] of next.get(id) ?? []) reached.add(to);
  return reached;
}

/** @param {string[][]} edges */
export const reversed = (edges) => edges.map(([from, to]) => [to, from]);

/**
 * Removes the edges that a longer path implies.
 * @param {string[][]} edges
 */
export const reduced = (edges) =>
  [...Map.groupBy(edges, ([from]) => from).values()].flatMap((outgoing) => {
    const children = new Set(outgoing.map(([, to]) => to));
    const grandchildren = edges.filter(([from]) => children.has(from)).map(([, to]) => to);
    const indirect = reach(grandchildren, edges);
    return outgoing.filter(([, to]) => !indirect.has(to));
  });

/**
 * Splits a graph into its connected components, largest first.
 * @param {string[][]} edges
 */
export function components(edges) {
  const undirected = [...edges, ...reversed(edges)];
  const found = [];
  for (let rest = edges; rest.length;) {
    const members = reach(rest[0], undirected);
    found.push(rest.filter(([from]) => members.has(from)));
    rest = rest.filter(([from]) => !members.has(from));
  }
  return found.sort((one, other) => other.length - one.length);
}

/**
 * Places vertices in layers. An edge that skips layers gets a bend in each, so that it passes between the vertices.
 * @param {Vertex[]} vertices
 * @param {string[][]} edges
 */
export function layout(vertices, edges) {
  const ranks = [...new Set(vertices.map(({ rank }) => rank))].sort((one, other) => one - other);
  const layers = ranks.map(() => /** @type {Placed[]} */ ([]));
  const add = (/** @type {number} */ layer, /** @type {number} */ width, /** @type {string | undefined} */ id) => {
    /** @type {Placed} */
    const placed = { id, layer, width, x: layers[layer].length, above: [], below: [] };
    layers[layer].push(placed);
    return placed;
  };
  const placed = new Map(vertices.map(({ id, rank, width }) => [id, add(ranks.indexOf(rank), width, id)]));
  /** The bends below each vertex, which its edges share. */
  const trunks = new Map(vertices.map(({ id }) => [id, /** @type {Placed[]} */ ([])]));
  const paths = edges.map((edge) => {
    const [from, to] = edge.map((id) => /** @type {Placed} */ (placed.get(id)));
    const trunk = trunks.get(edge[0]) ?? [];
    const bend = (/** @type {number} */ index) => (trunk[index] ??= add(from.layer + 1 + index, 0, undefined));
    const bends = Array.from({ length: to.layer - from.layer - 1 }, (_, index) => bend(index));
    const path = [from, ...bends, to];
    path.slice(1).forEach((lower, index) => {
      lower.above.push(path[index]);
      path[index].below.push(lower);
    });
    return path;
  });
  layers.forEach(spread);
  for (let sweep = 0; sweep < SWEEPS; sweep++) {
    const isDownward = sweep % 2 === 0;
    for (const layer of isDownward ? layers : layers.toReversed()) {
      for (const vertex of layer) {
        const [near, far] = isDownward ? [vertex.above, vertex.below] : [vertex.below, vertex.above];
        const neighbors = near.length ? near : far;
        vertex.x = neighbors.reduce((sum, { x }) => sum + x, 0) / neighbors.length;
      }
      spread(layer);
    }
  }
  const all = layers.flat();
  const left = Math.min(...all.map(({ x, width }) => x - width / 2));
  for (const vertex of all) vertex.x -= left;
  const width = Math.max(...all.map(({ x, width }) => x + width / 2));
  return { vertices: all.filter(({ id }) => id), paths, width, layers: layers.length };
}

/**
 * Orders a layer by x, and moves its vertices as little as possible so that they do not overlap.
 * @param {Placed[]} layer
 */
function spread(layer) {
  layer.sort((one, other) => one.x - other.x);
  // Less its offset in a tightly packed layer, x must not decrease. Adjacent vertices that violate this move as one block.
  let end = 0;
  const offsets = layer.map(({ width }) => (end += width + GAP) - width / 2);
  /** @type {{sum: number, size: number}[]} */
  const blocks = [];
  layer.forEach(({ x }, index) => {
    let block = { sum: x - offsets[index], size: 1 };
    for (let last; (last = blocks.at(-1)) && last.sum / last.size > block.sum / block.size; blocks.pop())
      block = { sum: last.sum + block.sum, size: last.size + block.size };
    blocks.push(block);
  });
  blocks.flatMap(({ sum, size }) => Array(size).fill(sum / size)).forEach((x, index) => (layer[index].x = x + offsets[index]));
}
