// What is served: where its replicas are, what they answer, and how fast.

import { call, list } from './api.js';
import { bar, lines, spark } from './chart.js';
import { h } from './dom.js';
import { Sum, latency, ofDeployment, quantile, rate, sample, traffic } from './live.js';
import { at, badge, card, empty, facts, head, link, pair, table, tiles } from './parts.js';
import { rollout, scaling } from './rollout.js';
import { count, length, measure, number, several } from './words.js';

/** @type {import('./parts.js').Section} */
export const deployments = {
  name: 'Deployments',
  every: 3,
  async show([name]) {
    const [found, nodes] = await Promise.all([call('Serving/ListDeployments', { name }), sample()]);
    const deployments = list(found.deployments);
    if (name) return one(deployments[0], name, nodes);
    if (!deployments.length)
      return [
        head('Deployments', 'Models that answer.'),
        empty('No model is served yet.', 'covey deploy fraud --model fraud --alias champion'),
      ];
    const flow = (/** @type {any} */ { spec }) => traffic(ofDeployment(spec.name));
    return [
      head(
        'Deployments',
        `${several(deployments.length, 'deployment')}. One that serves an alias follows it, without a request lost.`,
      ),
      card(
        'Served',
        table(deployments, {
          deployment: ({ spec }) => link('deployments', spec.name),
          serves: ({ spec }) => target(spec),
          replicas: state,
          '#requests per second': (deployment) => measure(flow(deployment).at(-1)?.rate ?? NaN),
          '#p50': (deployment) => length(flow(deployment).at(-1)?.median ?? NaN),
          '#p99': (deployment) => length(flow(deployment).at(-1)?.slow ?? NaN),
          lately: (deployment) => spark(flow(deployment).map(({ rate }) => rate)),
        }),
      ),
    ];
  },
};

/** @param {any} spec */
const target = ({ model, alias, version }) => [link('models', model), alias ? ` @${alias}` : ` version ${version}`];

/** How many of the replicas are ready. @param {any} deployment */
export function state({ spec, replicas, scaled }) {
  const ready = list(replicas).filter(({ state }) => state === 'ready').length;
  const wanted = scaled ? number(scaled.replicas) : spec.replicas || 1;
  return badge(`${ready} of ${wanted} ready`, ready >= wanted ? 'good' : ready ? 'warn' : 'bad');
}

/**
 * @param {any} deployment
 * @param {string} name
 * @param {any[]} nodes
 */
function one(deployment, name, nodes) {
  const above = /** @type {[string, string][]} */ ([['#/deployments', 'Deployments']]);
  const { spec, replicas, revision, scaled } = deployment;
  const counted = nodes.flatMap(ofDeployment(name));
  const all = Sum.of(counted);
  const flow = traffic(ofDeployment(name));
  const note = 'since the nodes were started';
  return [
    head(name, [target(spec), ' ', state(deployment)], above),
    tiles(
      ['Requests', count(all.requests), note],
      ['Latency, p50', length(quantile(all.ranges, 0.5)), note],
      ['Latency, p99', length(quantile(all.ranges, 0.99)), note],
      ['Failed', count(all.failed), 'full queues, a failing model, or too late'],
    ),
    pair(
      card('Requests per second', lines('Requests per second', rate(flow), { time: true, floor: 0 })),
      card('Latency', lines('Latency', latency(flow), { time: true, floor: 0, label: length })),
    ),
    card('Traffic by version', 'rows predicted since the nodes were started', versions(spec.model, counted, name)),
    rollout(deployment),
    card(
      'Replicas',
      table(list(replicas), {
        node: ({ node }) => node,
        state: ({ state }) => badge(state, state === 'ready' ? 'good' : state === 'starting' ? 'warn' : 'bad'),
        version: ({ model, version }) => (version ? h('a', { href: at('models', model, version) }, `${model} ${version}`) : '–'),
        '#predictions': ({ predictions }) => count(predictions),
        '#restarts': ({ restarts }) => count(restarts),
        '': ({ error }) => error,
      }),
    ),
    scaling(deployment),
    card(
      'Declaration',
      facts({
        replicas: scaled ? `${count(scaled.replicas)} at present, by load` : count(spec.replicas || 1),
        'queue limit': count(spec.queueLimit || 1024),
        'predictions are kept': spec.logPredictions ? 'yes' : 'no',
        revision: count(revision),
      }),
      h('p', h('a', { href: at('drift', name) }, 'Drift, alerts and quality')),
    ),
  ];
}

/**
 * How the rows were divided among the versions, the newest first.
 * @param {string} model
 * @param {any[]} counted
 * @param {string} name
 */
function versions(model, counted, name) {
  const rows = new Map();
  for (const { version, rows: more } of counted.flatMap(({ versions }) => list(versions)))
    rows.set(version, (rows.get(version) ?? 0) + number(more));
  const all = [...rows.values()].reduce((sum, some) => sum + some, 0);
  if (!all) return empty('Nobody has asked it yet.', `covey predict ${name} --help`);
  const newest = [...rows].sort(([one], [other]) => number(other) - number(one));
  return h(
    'ul.shares',
    newest.map(([version, some]) =>
      h('li', h('a', { href: at('models', model, version) }, `version ${version}`), bar(some / all), h('small', count(some))),
    ),
  );
}
