// Live metrics. API counters are cumulative, so rates are differences between consecutive samples. The recent rates are kept in
// the tab's session storage, so that charts continue across pages and reloads.

import { chosenProject, list, tryCall } from './api.js';
import { number } from './words.js';

/** @typedef {{at: number, rate: number, failed: number, p50: number, p99: number}} TrafficPoint */
/** @typedef {{requests?: string, failed?: string, refused?: string, durations?: any}} Counters */
/** @typedef {(node: any) => Counters[]} Pick */
/** The rate, error rate, p50 and p99 of each flow that had requests. JSON stores NaN as null. */
/** @typedef {{at: number, flows: [string, ...(number | null)[]][], queues?: Queue[]}} Interval */
/** The requests per second that waited and that were shed, and the quantiles of the waits. */
/** @typedef {{kind: string, deployment: string, queued: number, shed: number, p50: number | null, p99: number | null}} Queue */

/** How long intervals are kept, and the shortest that gives a useful rate, in seconds. */
const [HISTORY_SECONDS, INTERVAL_SECONDS_MIN] = [900, 0.5];
/** The history's key in session storage. */
const HISTORY_KEY = 'covey-activity';
/** The flow of all client requests. Other flows are named after their deployment. */
export const CLIENTS = '';

/** The last sample, and the intervals up to it. @type {{at: number, nodes: any[], intervals: Interval[], project?: string}} */
let history = JSON.parse(sessionStorage.getItem(HISTORY_KEY) ?? 'null') ?? { at: 0, nodes: [], intervals: [] };

/**
 * Samples and returns every node's activity counters; `null` without permission.
 * @param {string} [deployment] Also returns its history.
 */
export async function sample(deployment) {
  const reply = await tryCall('Cluster/GetActivity', { deployment });
  if (!reply) return null;
  // Two projects may have deployments of the same name.
  if ((history.project ?? '') !== chosenProject()) clearSamples();
  const [at, nodes] = [Date.now() / 1e3, list(reply.nodes)];
  const seconds = at - history.at;
  if (seconds >= 0 && seconds < INTERVAL_SECONDS_MIN) return nodes;
  const intervals = history.intervals.filter((interval) => interval.at > at - HISTORY_SECONDS && interval.at < at);
  if (seconds > 0 && seconds < HISTORY_SECONDS) {
    intervals.push({ at, flows: flows(history.nodes, nodes, seconds), queues: activeQueues(history.nodes, nodes, seconds) });
  }
  history = { at, nodes, intervals, project: chosenProject() };
  try {
    sessionStorage.setItem(HISTORY_KEY, JSON.stringify(history));
  } catch {
    // The storage is full, so the history lasts until the next reload.
    sessionStorage.removeItem(HISTORY_KEY);
  }
  return nodes;
}

/** Whether one more sample gives the first rate. */
export const needsSecondSample = () => history.at > 0 && !history.intervals.length;

/** Clears the history when the user changes. */
export function clearSamples() {
  history = { at: 0, nodes: [], intervals: [] };
  sessionStorage.removeItem(HISTORY_KEY);
}

/**
 * The flows between two samples.
 * @param {any[]} before
 * @param {any[]} now
 * @param {number} seconds
 * @returns {Interval['flows']}
 */
function flows(before, now, seconds) {
  const deployments = new Set(now.flatMap((node) => list(node.deployments).map(({ deployment }) => deployment)));
  return [CLIENTS, ...deployments].flatMap((name) => {
    const sum = increase(before, now, name === CLIENTS ? ofClients : ofDeployment(name));
    const latencies = [quantile(sum.ranges, 0.5), quantile(sum.ranges, 0.99)];
    return sum.requests || sum.failed ? [[name, sum.requests / seconds, sum.failed / seconds, ...latencies]] : [];
  });
}

/**
 * The queues in which a request waited or was shed between two samples.
 * @param {any[]} before
 * @param {any[]} now
 * @param {number} seconds
 * @returns {Queue[]}
 */
function activeQueues(before, now, seconds) {
  const all = now.flatMap((node) => list(node.queues)).map((queue) => ({ kind: queue.class, deployment: queue.deployment ?? '' }));
  return distinct(all).flatMap(({ kind, deployment }) => {
    const { requests, failed, ranges } = increase(before, now, ofQueue(kind, deployment));
    const delays = { p50: quantile(ranges, 0.5), p99: quantile(ranges, 0.99) };
    return requests || failed ? [{ kind, deployment, queued: requests / seconds, shed: failed / seconds, ...delays }] : [];
  });
}

/**
 * Each class and deployment once, in order.
 * @param {{kind: string, deployment: string}[]} all
 */
function distinct(all) {
  const byKey = new Map(all.map(({ kind, deployment }) => [`${kind} ${deployment}`, { kind, deployment }]));
  return [...byKey].sort(([one], [other]) => one.localeCompare(other)).map(([, queue]) => queue);
}

/**
 * The increase of some counters between two samples, over all nodes.
 * @param {any[]} before
 * @param {any[]} now
 * @param {Pick} pick
 */
function increase(before, now, pick) {
  const sum = new Sum();
  for (const node of now) {
    const earlier = before.find((other) => other.node === node.node);
    // A rate needs a previous sample.
    if (!earlier) continue;
    pick(node).forEach((counters) => sum.add(counters, 1));
    const hasRestarted =
      number(earlier.runningSeconds) > number(node.runningSeconds) ||
      Sum.of(pick(earlier)).requests > Sum.of(pick(node)).requests;
    if (!hasRestarted) pick(earlier).forEach((counters) => sum.add(counters, -1));
  }
  return sum;
}

/**
 * The intervals of each queue that was recently active, oldest first.
 * @returns {Queue[][]}
 */
export const queues = () =>
  distinct(history.intervals.flatMap((interval) => interval.queues ?? [])).map(({ kind, deployment }) => {
    const idle = { kind, deployment, queued: 0, shed: 0, p50: null, p99: null };
    return history.intervals.map(
      (interval) => interval.queues?.find((it) => it.kind === kind && it.deployment === deployment) ?? idle,
    );
  });

/**
 * The recent rate and latency of `CLIENTS` or a deployment.
 * @param {string} name
 * @returns {TrafficPoint[]}
 */
export const traffic = (name) =>
  history.intervals.map(({ at, flows }) => {
    const [, rate, failed, p50, p99] = flows.find(([flow]) => flow === name) ?? [];
    return { at, rate: rate ?? 0, failed: failed ?? 0, p50: p50 ?? NaN, p99: p99 ?? NaN };
  });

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

/** Administrative methods, and those that only list objects or report their status. */
const ADMIN_METHODS =
  /^(grpc\b|covey\.v1\.((Cluster|Access|Audit|Admin|Alerting|Sources|Definitions)\/|\w+\/(List|Get(Drift|Performance|Catalog|Job|Report|Version)|Profile)))/;

/**
 * Client requests, excluding administrative and web UI traffic.
 * @type {Pick}
 */
const ofClients = (node) => (node.calls ?? []).filter((/** @type {any} */ { call }) => !ADMIN_METHODS.test(call));

/**
 * The prediction requests of a deployment.
 * @param {string} name
 * @returns {Pick}
 */
export const ofDeployment = (name) => (node) =>
  (node.deployments ?? []).filter((/** @type {any} */ { deployment }) => deployment === name);

/**
 * A queue's waits as requests, and its shed requests as failures.
 * @param {string} kind Its class.
 * @param {string} deployment
 * @returns {Pick}
 */
const ofQueue = (kind, deployment) => (node) =>
  list(node.queues)
    .filter((queue) => queue.class === kind && (queue.deployment ?? '') === deployment)
    .map(({ waits, shed }) => {
      const queued = list(waits?.ranges).reduce((sum, { requests }) => sum + number(requests), 0);
      return { requests: String(queued), failed: shed, durations: waits };
    });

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
