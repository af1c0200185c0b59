// Rollout and autoscaling status of a deployment.

import { list } from './api.js';
import { bar } from './chart.js';
import { h } from './dom.js';
import { at, badge, card, facts, quiet, table } from './parts.js';
import { ago, count, duration, measure, number, timestamp } from './words.js';

/**
 * A deployment's rollout: traffic split, candidate metrics and history.
 * @param {any} deployment
 */
export function rollout({ spec, rollout }) {
  if (!rollout) return null;
  const { stable, candidate, stage, step, steps, share, sinceMicros, waitsFor, evidence, history } = rollout;
  if (!stage) return card('Rollout', quiet('The next version will roll out gradually.'));
  const part = (/** @type {string} */ version, /** @type {number} */ share) =>
    h(
      'li',
      h('a', { href: at('models', spec.model, version) }, `version ${version}`),
      bar(share),
      h('small', `${measure(share * 100)} %`),
    );
  return card(
    'Rollout',
    candidate ? `step ${step ?? 0} of ${steps}, since ${ago(sinceMicros)}` : null,
    h('ul.shares', part(stable, 1 - number(candidate && share)), candidate && part(candidate, number(share))),
    h('p', badge(stage.replace('_', ' '), tone(stage)), ' ', waitsFor && quiet(`waiting for ${waitsFor}`)),
    candidate && evidence && facts(candidateMetrics(evidence)),
    table(list(history).toReversed(), {
      time: ({ atMicros }) => h('time', { title: `${timestamp(atMicros)} UTC` }, ago(atMicros)),
      version: ({ version }) => version,
      to: ({ to, step }) => [badge(to.replace('_', ' '), tone(to)), step && ` ${step}`],
      reason: ({ reason }) => reason,
      by: ({ by }) => by,
    }),
  );
}

/** @param {string} stage */
const tone = (stage) => (stage === 'promoted' ? 'good' : stage === 'rolled_back' ? 'bad' : stage === 'paused' ? 'warn' : 'calm');

/** The candidate's metrics in this step. @param {any} evidence */
const candidateMetrics = ({ asked, failed, rows, difference, latencyMicros, labels, auc, aucBefore, fault }) => ({
  'shadow requests': count(asked),
  'failed requests': count(failed),
  'mean prediction difference': number(rows) ? measure(difference) : '',
  'mean latency': number(latencyMicros) ? duration(number(latencyMicros) / 1e6) : '',
  'AUC, stable → candidate': number(labels) ? `${measure(aucBefore)} → ${measure(auc)}` : '',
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
      time: ({ atMicros }) => h('time', { title: `${timestamp(atMicros)} UTC` }, ago(atMicros)),
      '#replicas': ({ replicas }) => count(replicas),
      reason: ({ reason }) => reason,
    }),
  );
