// Comparisons of a candidate version with a baseline, as rollouts and pipeline gates make them.

import { extent, scale } from './chart.js';
import { h, s } from './dom.js';
import { badge, prose, quiet, table, wrapped } from './parts.js';
import { count, measure, number, plural, signed } from './words.js';

/** @type {Record<string, [string, 'good' | 'bad' | 'warn']>} */
const OUTCOMES = { pass: ['pass', 'good'], fail: ['fail', 'bad'], insufficient: ['insufficient evidence', 'warn'] };
const [WIDTH, HEIGHT, MIDDLE] = [220, 32, 9];

/** @param {any} comparison */
export const outcome = ({ outcome }) => badge(...(OUTCOMES[outcome] ?? [outcome]));

/**
 * The confidence interval of the candidate's improvement, drawn against the limit.
 * @param {any} comparison
 */
export function interval(comparison) {
  const [lower, upper, limit] = ['lower', 'upper', 'requiredImprovement'].map((name) => number(comparison[name] ?? NaN));
  if (Number.isNaN(lower) || Number.isNaN(upper)) return wrapped(quiet(prose(comparison.reason ?? '')));
  const x = scale(extent([lower, upper, limit, 0]), [12, WIDTH - 12]);
  const clamped = (/** @type {number} */ value) => (Number.isFinite(value) ? x(value) : value < 0 ? 0 : WIDTH);
  const label = `limit ${signed(limit)}`;
  return h(
    'div.interval',
    { title: comparison.reason },
    `${signed(lower)} to ${signed(upper)}`,
    s(
      'svg',
      { width: WIDTH, height: HEIGHT, viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: 'img', 'aria-label': label },
      s('line.grid', { x1: 0, x2: WIDTH, y1: MIDDLE, y2: MIDDLE }),
      Number.isFinite(limit) && [
        s('rect.failing', { y: 2, width: x(limit), height: 2 * MIDDLE - 4 }),
        s('line.limit', { x1: x(limit), x2: x(limit), y1: 0, y2: 2 * MIDDLE }),
        s('text.middle', { x: Math.min(Math.max(x(limit), 36), WIDTH - 36), y: HEIGHT - 2 }, label),
      ],
      s(`line.bounds.${OUTCOMES[comparison.outcome]?.[1]}`, { x1: clamped(lower), x2: clamped(upper), y1: MIDDLE, y2: MIDDLE }),
    ),
  );
}

/** The number of labels used, and how many more a decision needs. @param {any} comparison */
export const labels = ({ labels, labelsNeeded, daysNeeded, outcome, lower }) => [
  count(labels),
  labelsNeeded
    ? h('small', `about ${count(labelsNeeded)} more needed`)
    : outcome === 'insufficient' && lower !== undefined && !daysNeeded && h('small', 'too close to the limit'),
];

/** The days and entities that the labels cover, and how many more a decision needs. @param {any} comparison */
export function coverage({ days, entities, daysNeeded, entitiesNeeded }) {
  /** @type {(days: any, entities: any, more: string) => string} */
  const listed = (days, entities, more) =>
    [days && plural(number(days), `${more}day`), entities && plural(number(entities), `${more}entity`, `${more}entities`)]
      .filter(Boolean)
      .join(', ');
  const needed = listed(daysNeeded, entitiesNeeded, 'more ');
  return [listed(days, entities, '') || '–', needed && h('small', `about ${needed} needed`)];
}

/** The baseline's and the candidate's metric. @param {any} comparison */
export const change = ({ baseline, candidate }) =>
  candidate === undefined ? '–' : `${measure(baseline)} → ${measure(candidate)}`;

/** Explains the drawing of an interval. */
export const INTERVAL_NOTE =
  'A candidate passes if the whole confidence interval of its improvement is above the limit, and fails if it is below.';

/**
 * One row per quality limit of a rollout.
 * @param {any[]} comparisons
 */
export const comparisonTable = (comparisons) =>
  table(comparisons, {
    metric: ({ metric }) => metric,
    outcome,
    'stable → candidate': change,
    improvement: interval,
    '#labels': labels,
    coverage,
  });
