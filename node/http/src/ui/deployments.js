// Deployments: replicas, rules, traffic and latency.

import { call, list } from './api.js';
import { spark } from './chart.js';
import { h } from './dom.js';
import { sample, traffic } from './live.js';
import { badge, card, empty, facts, head, lineageLink, link, table, versionLink, wrapped } from './parts.js';
import { retraining } from './pipelines.js';
import { approval } from './replay.js';
import { rollout, scaling } from './rollout.js';
import { at } from './route.js';
import { rules } from './rules.js';
import { activity, totals } from './traffic.js';
import { count, duration, measure, number, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const deployments = {
  name: 'Deployments',
  key: '5',
  every: 3,
  isLive: true,
  async show([name]) {
    const [found, nodes] = await Promise.all([call('Serving/ListDeployments', { name }), sample(name)]);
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
async function one(deployment, name, nodes) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/deployments', 'Deployments']]);
  const { spec, replicas, revision, scaled } = deployment;
  const related = [h('a', { href: at('drift', name) }, 'Drift, alerts and quality'), ' · ', lineageLink('deployment', name)];
  return [
    head(name, [target(spec), ' ', state(deployment), ' · ', related], breadcrumbs),
    nodes && totals(spec, nodes),
    approval(deployment),
    await rules(deployment),
    nodes && activity(spec, nodes),
    rollout(deployment),
    await retraining(spec),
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
        'rules service': spec.rulesService ? link('services', spec.rulesService) : '',
        'rules revision': spec.rulesRevision ?? '',
        'queue limit': count(spec.queueLimit || 1024),
        'prediction logging': spec.logPredictions ? 'yes' : 'no',
        'label maturity': spec.labels ? duration(number(spec.labels.maturityMicros) / 1e6) : '',
        'default label': String(spec.labels?.defaultClass ?? spec.labels?.defaultNumber ?? ''),
        revision: count(revision),
      }),
    ),
  ];
}
