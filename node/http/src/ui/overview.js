// Cluster summary and problems that need attention.

import { call, list, tryCall } from './api.js';
import { lines, spark } from './chart.js';
import { state } from './deployments.js';
import { CLIENTS, latency, queues, rate, sample, traffic } from './live.js';
import { loadNames } from './names.js';
import { card, empty, head, link, pair, table, tiles } from './parts.js';
import { loadProblems, problemCards } from './problems.js';
import { count, duration, measure, number, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const overview = {
  name: 'Overview',
  key: '1',
  every: 3,
  skipsNames: true,
  isLive: true,
  async show() {
    // An outage must not delay this page, so alerts get the user's names with its next refresh.
    loadNames().catch(() => null);
    const [status, deployed, found] = await Promise.all([
      call('Cluster/GetStatus'),
      tryCall('Serving/ListDeployments'),
      loadProblems(),
      sample(),
    ]);
    const nodes = list(status.nodes).filter(({ state }) => state !== 'NODE_STATE_REMOVED');
    const deployments = list(deployed?.deployments);
    const flow = traffic(CLIENTS);
    const now = flow.at(-1);
    const regions = plural(new Set(nodes.map(({ region }) => region)).size, 'region');
    const groups = plural(number(status.groups) + 1, 'group');
    return [
      head(
        status.name,
        `${plural(nodes.length, 'node')} in ${regions}, ${groups}, replication factor ${status.replicationFactor}.`,
      ),
      tiles(
        ['Reachable nodes', count(nodes.filter(({ reachable }) => reachable).length), `of ${count(nodes.length)}`],
        ['Replicas placed', count(status.membersInPlace), `of ${count(status.membersWanted)}`],
        [
          'Requests per second',
          now ? measure(now.rate) : '…',
          now?.failed ? `${measure(now.failed)} rejected or failed` : 'no errors',
        ],
        ['Latency, p99', now ? duration(now.p99) : '…', 'time to first byte'],
      ),
      problemCards(found, deployments),
      pair(
        card(
          'Requests per second',
          'from clients, across all nodes',
          lines('Requests per second', rate(flow), { time: true, floor: 0 }),
        ),
        card('Latency', 'time to first byte', lines('Latency', latency(flow), { time: true, floor: 0, label: duration })),
      ),
      deployed && card('Deployments', deployments.length ? served(deployments) : nothing(nodes)),
      queueing(),
    ];
  },
};

/** Queueing delay and shed load, if there was any recently. */
function queueing() {
  const rows = queues().map((intervals) => ({ ...intervals.at(-1), trend: intervals.map(({ shed }) => shed) }));
  if (!rows.length) return null;
  return card(
    'Queues',
    'requests that waited or were shed, across all nodes',
    table(rows, {
      class: ({ kind }) => kind,
      deployment: ({ deployment }) => (deployment ? link('deployments', deployment) : '–'),
      '#queued per second': ({ queued }) => measure(queued),
      '#delay, p50': ({ p50 }) => duration(p50 ?? NaN),
      '#delay, p99': ({ p99 }) => duration(p99 ?? NaN),
      '#shed per second': ({ shed }) => measure(shed),
      'shed, trend': ({ trend }) => spark(trend),
    }),
  );
}

/** @param {any[]} deployments */
const served = (deployments) => {
  const flow = (/** @type {any} */ { spec }) => traffic(spec.name).map(({ rate }) => rate);
  return table(deployments, {
    deployment: ({ spec }) => link('deployments', spec.name),
    model: ({ spec }) => link('models', spec.model),
    replicas: state,
    '#requests per second': (deployment) => measure(flow(deployment).at(-1) ?? NaN),
    trend: (deployment) => spark(flow(deployment)),
  });
};

/** @param {any[]} nodes */
const nothing = (nodes) =>
  empty(
    `${nodes.length > 1 ? 'The cluster' : 'The node'} is ready. Define features, push rows, train a model on them, and deploy it.`,
    'covey apply -f examples/quickstart',
  );
