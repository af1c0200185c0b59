// Live metrics. API counters are cumulative, so rates are differences between recent samples.

import { call } from './api.js';
import { number } from './words.js';

/** @typedef {{at: number, rate: number, failed: number, p50: number, p99: number}} TrafficPoint */
/** @typedef {{requests?: string, failed?: string, refused?: string, durations?: any}} Counters */
/** @typedef {(node: any) => Counters[]} Pick */

const SAMPLES_MAX = 150;

/** @type {{at: number, nodes: Map<string, any>}[]} */
const samples = [];

/** Samples and returns every node's activity counters. */
export async function sample() {
  const { nodes = [] } = await call('Cluster/GetActivity');
  samples.push({ at: Date.now() / 1e3, nodes: new Map(nodes.map((/** @type {any} */ node) => [node.node, node])) });
  if (samples.length > SAMPLES_MAX) samples.shift();
  return nodes;
}

/** Clears the samples when the user changes. */
export const clearSamples = () => samples.splice(0);

/**
 * Rate and latency between consecutive samples, for the counters that `pick` selects.
 * @param {Pick} pick
 * @returns {TrafficPoint[]}
 */
export function traffic(pick) {
  return samples.slice(1).map((now, index) => {
    const before = samples[index];
    const sum = new Sum();
    for (const [name, node] of now.nodes) {
      const earlier = before.nodes.get(name);
      // A rate needs a previous sample.
      if (!earlier) continue;
      pick(node).forEach((counters) => sum.add(counters, 1));
      const isSameStart = number(earlier.runningSeconds) <= number(node.runningSeconds);
      if (isSameStart) pick(earlier).forEach((counters) => sum.add(counters, -1));
    }
    const seconds = Math.max(now.at - before.at, 1e-3);
    return {
      at: now.at,
      rate: sum.requests / seconds,
      failed: sum.failed / seconds,
      p50: quantile(sum.ranges, 0.5),
      p99: quantile(sum.ranges, 0.99),
    };
  });
}

/** Request counters summed over nodes. */
export class Sum {
  requests = 0;
  failed = 0;
  seconds = 0;
  /** Request counts by the upper bound of their histogram bucket. @type {Map<number, number>} */
  ranges = new Map();

  /** @param {Counters[]} counters */
  static of(counters) {
    const sum = new Sum();
    counters.forEach((some) => sum.add(some, 1));
    return sum;
  }

  /**
   * @param {Counters} counters
   * @param {number} sign 1 to add, or -1 to subtract an earlier sample.
   */
  add(counters, sign) {
    this.requests += sign * number(counters.requests);
    this.failed += sign * (number(counters.failed) + number(counters.refused));
    this.seconds += sign * number(counters.durations?.seconds);
    for (const { secondsMax, requests } of counters.durations?.ranges ?? []) {
      const longest = number(secondsMax);
      this.ranges.set(longest, (this.ranges.get(longest) ?? 0) + sign * number(requests));
    }
  }
}

/**
 * Estimates a latency quantile from histogram buckets; NaN if they are empty.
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

/** Administrative methods, and those that the overview polls. */
const ADMIN_METHODS =
  /^(covey\.v1\.(Cluster|Access|Audit|Admin|Serving\/ListDeployments|Monitoring\/ListAlerts|Training\/ListJobs)|grpc)\b/;

/**
 * Client requests, excluding administrative and web UI traffic.
 * @type {Pick}
 */
export const ofClients = (node) => (node.calls ?? []).filter((/** @type {any} */ { call }) => !ADMIN_METHODS.test(call));

/**
 * The prediction requests of a deployment.
 * @param {string} name
 * @returns {Pick}
 */
export const ofDeployment = (name) => (node) =>
  (node.deployments ?? []).filter((/** @type {any} */ { deployment }) => deployment === name);

/**
 * @param {TrafficPoint[]} flow
 * @returns {import('./chart.js').Series[]}
 */
export const rate = (flow) => [{ name: 'requests', points: flow.map(({ at, rate }) => [at, rate]) }];

/**
 * @param {TrafficPoint[]} flow
 * @returns {import('./chart.js').Series[]}
 */
export const latency = (flow) => [
  { name: 'p50', points: flow.map(({ at, p50 }) => [at, p50]) },
  { name: 'p99', points: flow.map(({ at, p99 }) => [at, p99]) },
];
