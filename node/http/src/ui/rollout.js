// Rollout and autoscaling status of a deployment.

import { list } from './api.js';
import { bar } from './chart.js';
import { INTERVAL_NOTE, comparisonTable } from './comparison.js';
import { h } from './dom.js';
import { badge, card, facts, prose, quiet, table, time, wrapped } from './parts.js';
import { at } from './route.js';
import { ago, count, duration, measure, number, percent } from './words.js';

/**
 * A deployment's rollout: traffic split, comparison with the stable version, and history.
 * @param {any} deployment
 */
export function rollout({ spec, rollout }) {
  if (!rollout) return null;
  const { stable, candidate, stage, step, steps, share, sinceMicros, waitsFor, evidence, history } = rollout;
  if (!stage) return card('Rollout', quiet('The next version will roll out gradually.'));
  const part = (/** @type {string} */ version, /** @type {number} */ share) =>
    h('li', h('a', { href: at('models', spec.model, version) }, `version ${version}`), bar(share), h('small', percent(share)));
  // After a rollout, its last transition has the comparison that decided it.
  const last = list(history).at(-1);
  const comparisons = list((candidate ? evidence : last?.evidence)?.comparisons);
  return [
    card(
      'Rollout',
      candidate ? `step ${step ?? 0} of ${steps}, started ${ago(sinceMicros)}` : null,
      h('ul.shares', part(stable, 1 - number(candidate && share)), candidate && part(candidate, number(share))),
      h(
        'p.verdict',
        badge(stage === 'step' ? 'in progress' : stage.replace('_', ' '), tone(stage)),
        ' ',
        waitsFor && quiet(prose(`Waiting: ${waitsFor}`)),
      ),
      candidate && evidence && facts(candidateMetrics(evidence)),
    ),
    comparisons.length > 0 &&
      card(
        'Quality limits',
        candidate ? `version ${candidate}, so far` : `version ${last.version}, when its rollout ended`,
        comparisonTable(comparisons),
        h('p.details', INTERVAL_NOTE),
      ),
    card(
      'Rollout history',
      table(list(history).toReversed(), {
        time: ({ atMicros }) => time(atMicros),
        version: ({ version }) => version,
        stage: ({ to, step }) => badge(`${to.replace('_', ' ')}${to === 'step' ? ` ${step}` : ''}`, tone(to)),
        reason: ({ reason }) => wrapped(prose(reason ?? '')),
        by: ({ by }) => by,
      }),
    ),
  ];
}

/** @param {string} stage */
const tone = (stage) => (stage === 'promoted' ? 'good' : stage === 'rolled_back' ? 'bad' : stage === 'paused' ? 'warn' : 'calm');

/** The candidate's metrics in this step. @param {any} evidence */
const candidateMetrics = ({ asked, failed, rows, difference, latencyMicros, fault }) => ({
  'mirrored requests': count(asked),
  'failed requests': count(failed),
  'mean prediction difference': number(rows) ? measure(difference) : '',
  'mean latency': number(latencyMicros) ? duration(number(latencyMicros) / 1e6) : '',
  error: fault ?? '',
});

/**
 * The autoscaling history.
 * @param {any} deployment
 */
export const scaling = ({ scaled }) =>
  list(scaled?.history).length > 0 &&
  card(
    'Scaling',
    table(scaled.history.toReversed(), {
      time: ({ atMicros }) => time(atMicros),
      '#replicas': ({ replicas }) => count(replicas),
      reason: ({ reason }) => wrapped(reason),
    }),
  );
