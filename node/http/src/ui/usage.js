// Resource usage: CPU time, memory, requests, rows and idle resources.

import { call, list, tryCall } from './api.js';
import { bar } from './chart.js';
import { h } from './dom.js';
import { Sum, quantile, sample } from './live.js';
import { badge, card, head, link, quiet, row, table, tiles, viewLink } from './parts.js';
import { bytes, count, duration, measure, number, plural } from './words.js';

/** The maximum number of listed methods and callers. */
const LISTED = 15;
/** The number of audit records counted. */
const RECORDS = 1000;

/** @type {import('./parts.js').Section} */
export const usage = {
  name: 'Usage',
  key: '8',
  every: 5,
  isLive: true,
  async show() {
    const [sampled, groups, deployed, catalog, auditLog] = await Promise.all([
      sample(),
      call('Cluster/ListGroups', { allNodes: true }),
      tryCall('Serving/ListDeployments'),
      tryCall('Features/GetCatalog'),
      tryCall('Audit/ListNewestAudit', { limit: RECORDS }),
    ]);
    const nodes = list(sampled);
    const cpuSeconds = sum(nodes, 'processorSeconds');
    const calls = byCall(nodes);
    return [
      head('Usage', 'Counters reset when a node restarts.'),
      tiles(
        ['CPU time', duration(cpuSeconds), `across ${plural(nodes.length, 'node')}`],
        ['Memory', bytes(sum(nodes, 'memoryBytes')), 'across all nodes'],
        ['Storage', bytes(sum(list(groups.replicas), 'bytes')), 'across all replicas'],
        ['Requests', count(calls.reduce((all, { total }) => all + total.requests, 0)), 'from clients'],
      ),
      card(
        'Nodes',
        table(nodes, {
          node: ({ node }) => node,
          '#uptime': ({ runningSeconds }) => duration(runningSeconds),
          '#CPU time': ({ processorSeconds }) => duration(processorSeconds),
          '#CPU usage': ({ processorSeconds, runningSeconds }) =>
            `${measure((number(processorSeconds) / number(runningSeconds)) * 100)} %`,
          '#memory': ({ memoryBytes }) => bytes(memoryBytes),
        }),
      ),
      deployed && card('Models', 'by inference time', models(nodes, list(deployed.deployments), cpuSeconds)),
      card(
        'Calls',
        'by total time',
        table(calls.slice(0, LISTED), {
          call: ({ call }) => h('code', call.replace('covey.v1.', '')),
          '#requests': ({ total }) => count(total.requests),
          '#rejected or failed': ({ total }) => count(total.failed),
          '#p50': ({ total }) => duration(quantile(total.ranges, 0.5)),
          '#p99': ({ total }) => duration(quantile(total.ranges, 0.99)),
          '#total time': ({ total }) => duration(total.seconds),
        }),
      ),
      auditLog &&
        card(
          'Callers',
          `in the newest ${plural(list(auditLog.records).length, 'audit record')}`,
          table(byCaller(list(auditLog.records)).slice(0, LISTED), {
            name: ([by]) => by,
            '#requests': ([, times]) => count(times),
          }),
        ),
      catalog && card('Unused views', 'no feature service reads them, but they may be dataset spines', unread(catalog)),
    ];
  },
};

/**
 * @param {any[]} rows
 * @param {string} name
 */
const sum = (rows, name) => rows.reduce((all, row) => all + number(row[name]), 0);

/** Methods by descending total time. @param {any[]} nodes @returns {{call: string, total: Sum}[]} */
function byCall(nodes) {
  const calls = Map.groupBy(
    nodes.flatMap(({ calls }) => list(calls)),
    ({ call }) => call,
  );
  return [...calls]
    .map(([call, counters]) => ({ call, total: Sum.of(counters) }))
    .sort((one, other) => other.total.seconds - one.total.seconds);
}

/** Request counts by caller. @param {any[]} records @returns {[string, number][]} */
const byCaller = (records) =>
  [...Map.groupBy(records, ({ by }) => by)]
    .map(([by, found]) => /** @type {[string, number]} */ ([by, sum(found, 'times')]))
    .sort(([, one], [, other]) => other - one);

/**
 * @param {any[]} nodes
 * @param {any[]} deployments
 * @param {number} cpuSeconds Total CPU time of all nodes.
 */
function models(nodes, deployments, cpuSeconds) {
  const counters = nodes.flatMap(({ deployments }) => list(deployments));
  const rows = deployments.map(({ spec }) => {
    const mine = counters.filter(({ deployment }) => deployment === spec.name);
    const versions = mine.flatMap(({ versions }) => list(versions));
    return {
      name: spec.name,
      requests: sum(mine, 'requests'),
      rows: sum(versions, 'rows'),
      seconds: sum(versions, 'computedSeconds'),
    };
  });
  return table(
    rows.sort((one, other) => other.seconds - one.seconds),
    {
      deployment: ({ name }) => [link('deployments', name), ' '],
      '#requests': ({ requests }) => count(requests),
      '#rows': ({ rows }) => count(rows),
      '#inference time': ({ seconds }) => duration(seconds),
      'share of CPU time': ({ seconds }) => bar(seconds / cpuSeconds),
      '': ({ rows }) => !rows && badge('idle', 'warn'),
    },
  );
}

/** @param {any} catalog */
function unread({ services, views }) {
  const read = new Set(list(services).flatMap(({ views }) => list(views).map(({ view }) => view)));
  const idle = list(views)
    .map(({ definition }) => definition.name)
    .filter((name) => !read.has(name));
  return idle.length ? row(idle.map((name) => viewLink(name))) : quiet('None.');
}
