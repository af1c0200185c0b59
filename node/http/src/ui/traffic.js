// A deployment's traffic: the totals and hours that the nodes keep across restarts, and the live rates.

import { list } from './api.js';
import { bar, lines } from './chart.js';
import { h } from './dom.js';
import { histogram } from './histogram.js';
import { Sum, latency, ofDeployment, quantile, rate, traffic } from './live.js';
import { card, empty, pair, tiles } from './parts.js';
import { at } from './route.js';
import { count, duration, minute, number, plural } from './words.js';

const HOUR_MICROS = 3600e6;
/** The minimum and maximum number of hours shown. */
const [HOURS_MIN, HOURS_MAX] = [24, 168];

/**
 * Each node's history. Nodes of earlier releases have only their counters since startup.
 * @param {string} name
 * @param {any[]} nodes
 */
const historiesOf = (name, nodes) => nodes.flatMap((node) => node.history ?? ofDeployment(name)(node));

/**
 * @param {any} spec
 * @param {any[]} nodes Their activity, with the history of this deployment.
 */
export function totals({ name }, nodes) {
  const [all, note] = [Sum.of(historiesOf(name, nodes)), 'of all requests'];
  return tiles(
    ['Requests', count(all.requests), `total of ${plural(nodes.length, 'reachable node')}`],
    ['Latency, p50', duration(quantile(all.ranges, 0.5)), note],
    ['Latency, p99', duration(quantile(all.ranges, 0.99)), note],
    ['Failed', count(all.failed), 'full queues, model errors or timeouts'],
  );
}

/**
 * @param {any} spec
 * @param {any[]} nodes
 */
export function activity({ name, model }, nodes) {
  const [histories, flow] = [historiesOf(name, nodes), traffic(name)];
  return [
    pair(
      card('Requests per second', lines('Requests per second', rate(flow), { time: true, floor: 0 })),
      card('Latency', lines('Latency', latency(flow), { time: true, floor: 0, label: duration })),
    ),
    pair(
      card('Requests per hour', 'for up to 7 days', hourly(histories.flatMap(({ hours }) => list(hours)))),
      card('Traffic by version', 'rows predicted', versions(model, histories, name)),
    ),
  ];
}

/** @param {any[]} hours */
function hourly(hours) {
  const byHour = Map.groupBy(hours, ({ startMicros }) => number(startMicros) / HOUR_MICROS);
  const last = Math.max(Math.floor((Date.now() * 1e3) / HOUR_MICROS), ...byHour.keys());
  const length = Math.min(Math.max(last - Math.min(...byHour.keys()) + 1, HOURS_MIN), HOURS_MAX);
  const bars = Array.from({ length }, (_, index) => {
    const hour = last - length + 1 + index;
    const [{ requests, failed }, start] = [Sum.of(byHour.get(hour) ?? []), minute(hour * HOUR_MICROS)];
    const name = failed ? `${start}, and ${count(failed)} failed` : start;
    return { name, tick: start.slice(length > HOURS_MIN ? 5 : 11), isRange: true, size: requests };
  });
  return histogram('Requests per hour', 'requests', bars);
}

/**
 * Predicted rows by version, newest first.
 * @param {string} model
 * @param {any[]} counters
 * @param {string} name
 */
function versions(model, counters, name) {
  const rows = new Map();
  const pairs = (/** @type {any} */ { versionRows, versions }) =>
    versionRows ? Object.entries(versionRows) : list(versions).map(({ version, rows }) => [version, rows]);
  for (const [version, more] of counters.flatMap(pairs)) rows.set(version, (rows.get(version) ?? 0) + number(more));
  const all = [...rows.values()].reduce((sum, some) => sum + some, 0);
  if (!all) return empty('No requests yet.', `covey predict ${name} --help`);
  const newest = [...rows].sort(([one], [other]) => number(other) - number(one));
  return h(
    'ul.shares',
    newest.map(([version, some]) =>
      h('li', h('a', { href: at('models', model, version) }, `version ${version}`), bar(some / all), h('small', count(some))),
    ),
  );
}
