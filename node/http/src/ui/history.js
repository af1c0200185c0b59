// Metric histories of runs. The API pages them from the oldest point, so they are read incrementally and downsampled.

import { call, list } from './api.js';
import { number } from './words.js';

/** @typedef {import('./chart.js').Point} Point */
/** The downsampled points before the page at `token`, those of the last page, and the run's newest point when it was read. */
/** @typedef {{token: string, earlier: Point[], last: Point[], newest: string | null}} History */

/** The maximum number of pages read per history and refresh, and of histories kept. */
const [PAGES_MAX, HISTORIES_MAX] = [4, 64];
/** The number of step ranges that a history is downsampled to. */
const RANGES = 600;

/** Histories by run and metric, least recently used first. @type {Map<string, History>} */
const histories = new Map();

/**
 * The history of a metric by step. It always ends with the newest point, even while earlier pages are still unread.
 * @param {any} run
 * @param {string} metric
 */
export async function metricHistory({ id, experiment, metrics }, metric) {
  const latest = list(metrics).find((point) => point.metric === metric);
  if (!latest) return { points: [], isComplete: true };
  const [key, newest] = [`${id}/${metric}`, JSON.stringify(latest)];
  let history = histories.get(key) ?? { token: '', earlier: [], last: [], newest: null };
  for (let page = 0; page < PAGES_MAX && history.newest !== newest; page++) {
    const reply = await call('Tracking/GetMetricHistory', { run: id, experiment, metric, pageToken: history.token });
    const points = list(reply.points).map(toPoint);
    history = reply.nextPageToken
      ? { token: reply.nextPageToken, earlier: downsampled([...history.earlier, ...points]), last: [], newest: null }
      : { ...history, last: downsampled(points), newest };
  }
  histories.delete(key);
  histories.set(key, history);
  for (const old of [...histories.keys()].slice(0, -HISTORIES_MAX)) histories.delete(old);
  const isComplete = history.newest === newest;
  return { points: downsampled([...history.earlier, ...history.last, ...(isComplete ? [] : [toPoint(latest)])]), isComplete };
}

/** @param {any} point @returns {Point} */
const toPoint = ({ step, value }) => [number(step), number(value)];

/**
 * Sorts points by step, and keeps the first, the last, and the lowest and highest of each range, so that spikes stay visible.
 * @param {Point[]} points
 */
function downsampled(points) {
  const sorted = points.filter(([, value]) => Number.isFinite(value)).sort(([one], [other]) => one - other);
  if (sorted.length <= 2 * RANGES) return sorted;
  const [first, last] = [sorted[0], sorted[sorted.length - 1]];
  const ranges = Map.groupBy(sorted, ([step]) => Math.floor(((step - first[0]) / (last[0] - first[0] || 1)) * RANGES));
  const extremes = [...ranges.values()].flatMap((range) => [
    range.reduce((lowest, point) => (point[1] < lowest[1] ? point : lowest)),
    range.reduce((highest, point) => (point[1] > highest[1] ? point : highest)),
  ]);
  const kept = new Set([first, ...extremes, last]);
  return sorted.filter((point) => kept.has(point));
}
