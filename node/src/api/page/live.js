// What happens now. The API counts since each node was started; the page keeps these counts for some minutes, and shows what came between.

import { call } from './api.js';
import { number } from './words.js';

/** @typedef {{at: number, rate: number, failed: number, median: number, slow: number}} Moment */
/** @typedef {{requests?: string, failed?: string, refused?: string, durations?: any}} Counted */
/** @typedef {(node: any) => Counted[]} Pick */

const KEPT = 150;

/** @type {{at: number, nodes: Map<string, any>}[]} */
const samples = [];

/** Asks the nodes what they have done, and returns their answers. */
export async function sample() {
  const { nodes = [] } = await call('Cluster/GetActivity');
  samples.push({ at: Date.now() / 1e3, nodes: new Map(nodes.map((/** @type {any} */ node) => [node.node, node])) });
  if (samples.length > KEPT) samples.shift();
  return nodes;
}

/** Forgets everything, because somebody else looks at the page. */
export const forget = () => samples.splice(0);

/**
 * The requests that `pick` finds at the nodes, between each two moments at which they were asked.
 * @param {Pick} pick
 * @returns {Moment[]}
 */
export function traffic(pick) {
  return samples.slice(1).map((now, place) => {
    const before = samples[place];
    const sum = new Sum();
    for (const [name, node] of now.nodes) {
      const earlier = before.nodes.get(name);
      // Without an earlier answer nobody knows when it has done what it reports.
      if (!earlier) continue;
      pick(node).forEach((counted) => sum.add(counted, 1));
      const isSameStart = number(earlier.runningSeconds) <= number(node.runningSeconds);
      if (isSameStart) pick(earlier).forEach((counted) => sum.add(counted, -1));
    }
    const seconds = Math.max(now.at - before.at, 1e-3);
    return {
      at: now.at,
      rate: sum.requests / seconds,
      failed: sum.failed / seconds,
      median: quantile(sum.ranges, 0.5),
      slow: quantile(sum.ranges, 0.99),
    };
  });
}

/** Requests of several nodes, together. */
export class Sum {
  requests = 0;
  failed = 0;
  seconds = 0;
  /** Requests by the longest duration of their range. @type {Map<number, number>} */
  ranges = new Map();

  /** @param {Counted[]} counted */
  static of(counted) {
    const sum = new Sum();
    counted.forEach((some) => sum.add(some, 1));
    return sum;
  }

  /**
   * @param {Counted} counted
   * @param {number} sign 1, or -1 for what was counted before.
   */
  add(counted, sign) {
    this.requests += sign * number(counted.requests);
    this.failed += sign * (number(counted.failed) + number(counted.refused));
    this.seconds += sign * number(counted.durations?.seconds);
    for (const { secondsMax, requests } of counted.durations?.ranges ?? []) {
      const longest = number(secondsMax);
      this.ranges.set(longest, (this.ranges.get(longest) ?? 0) + sign * number(requests));
    }
  }
}

/**
 * The duration that this share of the requests did not exceed, as far as their ranges tell; NaN without requests.
 * @param {Map<number, number>} ranges
 * @param {number} share
 */
export function quantile(ranges, share) {
  const sorted = [...ranges].filter(([, requests]) => requests > 0).sort(([a], [b]) => a - b);
  let rank = share * sorted.reduce((sum, [, requests]) => sum + requests, 0);
  for (const [longest, requests] of sorted) {
    if (rank <= requests) return (longest / 2) * (1 + rank / requests);
    rank -= requests;
  }
  return NaN;
}

/** What operators ask, and what the overview asks by itself. */
const OF_OPERATORS =
  /^(covey\.v1\.(Cluster|Access|Audit|Admin|Serving\/ListDeployments|Monitoring\/ListAlerts|Training\/ListJobs)|grpc)\b/;

/**
 * The requests of clients, without those of operators and of this page: they are no work of the cluster.
 * @type {Pick}
 */
export const ofClients = (node) => (node.calls ?? []).filter((/** @type {any} */ { call }) => !OF_OPERATORS.test(call));

/**
 * The prediction requests of a deployment.
 * @param {string} name
 * @returns {Pick}
 */
export const ofDeployment = (name) => (node) =>
  (node.deployments ?? []).filter((/** @type {any} */ { deployment }) => deployment === name);

/**
 * @param {Moment[]} flow
 * @returns {import('./chart.js').Series[]}
 */
export const rate = (flow) => [{ name: 'requests', points: flow.map(({ at, rate }) => [at, rate]) }];

/**
 * @param {Moment[]} flow
 * @returns {import('./chart.js').Series[]}
 */
export const latency = (flow) => [
  { name: 'p50', points: flow.map(({ at, median }) => [at, median]) },
  { name: 'p99', points: flow.map(({ at, slow }) => [at, slow]) },
];
