// Cluster summary and problems that need attention.

import { cachedCall, call, list, tryCall } from './api.js';
import { lines, spark } from './chart.js';
import { state } from './deployments.js';
import { h } from './dom.js';
import { latency, ofClients, ofDeployment, rate, sample, traffic } from './live.js';
import { at, badge, card, empty, head, link, pair, prose, table, tiles } from './parts.js';
import { ago, count, duration, measure, number, plural, word } from './words.js';

const DAY = 86_400e6;

/** @type {import('./parts.js').Section} */
export const overview = {
  name: 'Overview',
  every: 3,
  async show() {
    const [status, found, deployed, alerts, jobs] = await Promise.all([
      call('Cluster/GetStatus'),
      cachedCall('Cluster/Examine'),
      tryCall('Serving/ListDeployments'),
      cachedCall('Monitoring/ListAlerts'),
      cachedCall('Training/ListJobs'),
      sample(),
    ]);
    const nodes = list(status.nodes).filter(({ state }) => state !== 'NODE_STATE_REMOVED');
    const deployments = list(deployed?.deployments);
    const problems = [
      ...ofCluster(list(found?.findings)),
      ...ofDeployments(deployments),
      ...ofAlerts(list(alerts?.alerts)),
      ...ofJobs(list(jobs?.jobs)),
    ];
    const flow = traffic(ofClients);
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
        ['Replicas in place', count(status.membersInPlace), `of ${count(status.membersWanted)}`],
        [
          'Requests per second',
          now ? measure(now.rate) : '…',
          now?.failed ? `${measure(now.failed)} rejected or failed` : 'no errors',
        ],
        ['Latency, p99', now ? duration(now.p99) : '…', 'time to first byte'],
      ),
      card('Needs attention', problems.length ? h('ul.problems', problems.map(problem)) : h('p.quiet', 'No problems found.')),
      pair(
        card(
          'Requests per second',
          'from clients, across all nodes',
          lines('Requests per second', rate(flow), { time: true, floor: 0 }),
        ),
        card('Latency', 'time to first byte', lines('Latency', latency(flow), { time: true, floor: 0, label: duration })),
      ),
      deployed && card('Deployments', deployments.length ? served(deployments) : nothing(nodes)),
    ];
  },
};

/** @param {any[]} deployments */
const served = (deployments) => {
  const flow = (/** @type {any} */ { spec }) => traffic(ofDeployment(spec.name)).map(({ rate }) => rate);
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

/** @typedef {{severity: 'critical' | 'warning' | 'notice', text: string, next?: string, href?: string}} Problem */

/** @param {Problem} problem */
const problem = ({ severity, text, next, href }) => {
  const tone = /** @type {const} */ ({ critical: 'bad', warning: 'warn', notice: 'calm' })[severity];
  return h('li', badge(severity, tone), h('div', href ? h('a', { href }, text) : text, next && h('p', prose(next))));
};

/**
 * Problems found by the cluster's health checks.
 * @param {any[]} findings
 * @returns {Problem[]}
 */
const ofCluster = (findings) =>
  findings.map(({ severity, subject, what, next }) => ({
    severity: /** @type {Problem['severity']} */ (word(severity, 'SEVERITY_')),
    text: `${subject}: ${what}`,
    next,
    href: subject.startsWith('group/') ? at('cluster', subject.slice(6)) : at('cluster'),
  }));

/**
 * @param {any[]} deployments
 * @returns {Problem[]}
 */
const ofDeployments = (deployments) =>
  deployments.flatMap(({ spec, replicas }) => {
    const broken = list(replicas).find(({ error }) => error);
    const text = `deployment/${spec.name}: ${broken?.error}, on node ${broken?.node}`;
    return broken ? [{ severity: 'critical', text, href: at('deployments', spec.name) }] : [];
  });

/**
 * Each monitor's latest alert from the last 24 hours.
 * @param {any[]} alerts
 * @returns {Problem[]}
 */
function ofAlerts(alerts) {
  const recent = alerts.filter(({ atMicros }) => number(atMicros) > Date.now() * 1e3 - DAY);
  const last = new Map(recent.map((alert) => [alert.monitor, alert]));
  return [...last.values()].map(({ monitor, model, features, atMicros }) => {
    const text = `model/${model}: drift in ${list(features).join(', ')}`;
    return { severity: 'warning', text, next: `Raised by ${monitor}, ${ago(atMicros)}.`, href: at('drift') };
  });
}

/**
 * @param {any[]} jobs
 * @returns {Problem[]}
 */
function ofJobs(jobs) {
  const failed = jobs.filter(
    ({ state, updatedAtMicros }) => state === 'JOB_STATE_FAILED' && number(updatedAtMicros) > Date.now() * 1e3 - DAY,
  );
  return failed.slice(0, 5).map(({ id, reason }) => ({
    severity: 'warning',
    text: `A job has failed: ${reason}`,
    next: `See \`covey job show ${id}\`.`,
  }));
}
