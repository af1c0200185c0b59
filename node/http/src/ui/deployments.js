// Deployments: replicas, traffic and latency.

import { call, list } from './api.js';
import { bar, lines, spark } from './chart.js';
import { h } from './dom.js';
import { Sum, latency, ofDeployment, quantile, rate, sample, traffic } from './live.js';
import { badge, card, empty, facts, head, lineageLink, link, pair, table, tiles, versionLink, wrapped } from './parts.js';
import { rollout, scaling } from './rollout.js';
import { at } from './route.js';
import { count, duration, measure, number, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const deployments = {
  name: 'Deployments',
  key: '5',
  every: 3,
  isLive: true,
  async show([name]) {
    const [found, nodes] = await Promise.all([call('Serving/ListDeployments', { name }), sample()]);
    const deployments = list(found.deployments);
    if (name) return one(deployments[0], name, nodes);
    if (!deployments.length)
      return [
        head('Deployments', 'Online model serving.'),
        empty('No deployments yet.', 'covey deploy fraud --model fraud --alias champion'),
      ];
    const flow = (/** @type {any} */ { spec }) => traffic(spec.name);
    return [
      head('Deployments', `${plural(deployments.length, 'deployment')}. Alias changes take effect without downtime.`),
      card(
        'Deployments',
        table(deployments, {
          deployment: ({ spec }) => link('deployments', spec.name),
          model: ({ spec }) => target(spec),
          replicas: state,
          '#requests per second': (deployment) => measure(flow(deployment).at(-1)?.rate ?? NaN),
          '#p50': (deployment) => duration(flow(deployment).at(-1)?.p50 ?? NaN),
          '#p99': (deployment) => duration(flow(deployment).at(-1)?.p99 ?? NaN),
          trend: (deployment) => spark(flow(deployment).map(({ rate }) => rate)),
        }),
      ),
    ];
  },
};

/** @param {any} spec */
const target = ({ model, alias, version }) => [link('models', model), alias ? ` @${alias}` : ` version ${version}`];

/** The number of ready replicas. @param {any} deployment */
export function state({ spec, replicas, scaled }) {
  const ready = list(replicas).filter(({ state }) => state === 'ready').length;
  const wanted = scaled ? number(scaled.replicas) : spec.replicas || 1;
  return badge(`${ready} of ${wanted} ready`, ready >= wanted ? 'good' : ready ? 'warn' : 'bad');
}

/**
 * @param {any} deployment
 * @param {string} name
 * @param {any[] | null} nodes `null` if the user may not read the activity counters.
 */
function one(deployment, name, nodes) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/deployments', 'Deployments']]);
  const { spec, replicas, revision, scaled } = deployment;
  const related = [h('a', { href: at('drift', name) }, 'Drift, alerts and quality'), ' · ', lineageLink('deployment', name)];
  return [
    head(name, [target(spec), ' ', state(deployment), ' · ', related], breadcrumbs),
    nodes && activity(spec, nodes),
    rollout(deployment),
    card(
      'Replicas',
      table(list(replicas), {
        node: ({ node }) => node,
        state: ({ state }) => badge(state, state === 'ready' ? 'good' : state === 'starting' ? 'warn' : 'bad'),
        version: ({ model, version }) => (version ? versionLink('models', model, version) : '–'),
        '#predictions': ({ predictions }) => count(predictions),
        '#restarts': ({ restarts }) => count(restarts),
        '': ({ error }) => error && wrapped(error),
      }),
    ),
    scaling(deployment),
    card(
      'Configuration',
      facts({
        replicas: scaled ? `${count(scaled.replicas)} (autoscaled)` : count(spec.replicas || 1),
        'queue limit': count(spec.queueLimit || 1024),
        'prediction logging': spec.logPredictions ? 'yes' : 'no',
        'label maturity': spec.labels ? duration(number(spec.labels.maturityMicros) / 1e6) : '',
        'default label': String(spec.labels?.defaultClass ?? spec.labels?.defaultNumber ?? ''),
        revision: count(revision),
      }),
    ),
  ];
}

/**
 * A deployment's requests and latency.
 * @param {any} spec
 * @param {any[]} nodes
 */
function activity({ name, model }, nodes) {
  const counters = nodes.flatMap(ofDeployment(name));
  const [all, flow, note] = [Sum.of(counters), traffic(name), 'since node startup'];
  return [
    tiles(
      ['Requests', count(all.requests), note],
      ['Latency, p50', duration(quantile(all.ranges, 0.5)), note],
      ['Latency, p99', duration(quantile(all.ranges, 0.99)), note],
      ['Failed', count(all.failed), 'full queues, model errors or timeouts'],
    ),
    pair(
      card('Requests per second', lines('Requests per second', rate(flow), { time: true, floor: 0 })),
      card('Latency', lines('Latency', latency(flow), { time: true, floor: 0, label: duration })),
    ),
    card('Traffic by version', 'rows predicted since node startup', versions(model, counters, name)),
  ];
}

/**
 * Predicted rows by version, newest first.
 * @param {string} model
 * @param {any[]} counters
 * @param {string} name
 */
function versions(model, counters, name) {
  const rows = new Map();
  for (const { version, rows: more } of counters.flatMap(({ versions }) => list(versions)))
    rows.set(version, (rows.get(version) ?? 0) + number(more));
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
