// Quality that is estimated without labels, next to the measured quality.

import { ApiError, list } from './api.js';
import { lines } from './chart.js';
import { choice } from './controls.js';
import { h } from './dom.js';
import { badge, card, errorNote, prose, quiet, table, versionLink, wrapped } from './parts.js';
import { update } from './route.js';
import { count, measure, minute, number } from './words.js';

const TITLE = 'Estimated quality';
/** The maximum number of windows in the table. */
const ROWS_MAX = 7;
/** The number of windows from which a trend is drawn. */
const CHART_WINDOWS_MIN = 3;

/**
 * Only binary classifiers have this card.
 * @param {any} reply The response, or its error.
 * @param {URLSearchParams} query
 */
export function estimateCard(reply, query) {
  if (reply instanceof ApiError) return card(TITLE, errorNote(reply.message));
  const windows = list(reply.windows).filter(({ task, quality }) => task === 'binary' && quality?.estimateBasis);
  if (!windows.length) return null;
  const caveat = windows.map(({ quality }) => quality.estimateBasis.caveat).find(Boolean);
  if (!caveat) return card(TITLE, h('p.quiet', prose(`No estimate: ${windows.at(-1).quality.estimateBasis.reason}.`)));
  const names = list(windows.at(-1).quality.metrics).map(({ name }) => /** @type {[string, string]} */ ([name, name]));
  const metric = query.get('metric') ?? names[0][0];
  const rows = windows.map((window) => {
    const measured = list(window.quality.metrics).find(({ name }) => name === metric);
    return { ...window, ...window.quality, measured, estimate: measured?.estimate };
  });
  return card(
    TITLE,
    'of all rows from their calibrated scores, with 95% prediction intervals',
    h(
      'div.tools',
      choice('Estimate', names, metric, (metric) => update({ metric })),
    ),
    chart(metric, rows),
    newest(rows),
    h('p.details', `Note that ${caveat}.`),
  );
}

/**
 * The estimated and the measured values of the newest version that has estimates.
 * @param {string} metric
 * @param {any[]} rows
 */
function chart(metric, rows) {
  const hasEstimate = (/** @type {any} */ row) => row.estimate?.value !== undefined;
  const last = rows.findLast(hasEstimate);
  const own = rows.filter(({ model, version }) => model === last?.model && version === last?.version);
  if (own.filter(hasEstimate).length < CHART_WINDOWS_MIN) return null;
  const start = (/** @type {any} */ row) => number(row.windowStartMicros) / 1e6;
  const interval = (/** @type {any} */ row) => ['value', 'lower', 'upper'].map((name) => number(row.estimate?.[name] ?? NaN));
  const series = [
    { name: 'estimated', points: own.map((row) => [start(row), ...interval(row)]) },
    { name: 'measured', points: own.filter(({ mature }) => mature).map((row) => [start(row), number(row.measured?.value ?? NaN)]) },
  ];
  const length = number(last.windowEndMicros) / 1e6 - start(last);
  return lines(`${metric} of version ${last.version}`, series, { time: true, gap: length * 1.5 });
}

/** @param {any[]} rows */
const newest = (rows) =>
  table(rows.slice(-ROWS_MAX).reverse(), {
    window: ({ windowStartMicros }) => minute(windowStartMicros),
    version: ({ model, version }) => versionLink('models', model, version),
    '#estimated': ({ estimate }) => (estimate?.reason ? wrapped(quiet(prose(estimate.reason))) : measure(estimate?.value ?? NaN)),
    '#95% interval': ({ estimate }) =>
      estimate?.value === undefined ? '–' : `${measure(estimate.lower)} to ${measure(estimate.upper)}`,
    '#measured': ({ measured, mature }) =>
      measured?.value === undefined ? '–' : [measure(measured.value), !mature && [' ', badge('immature')]],
    '#predictions': ({ predictions }) => count(predictions),
    'calibrated on': ({ estimateBasis: { source, labels } }) =>
      source ? `${count(labels)} ${source === 'holdout' ? 'held-out rows' : 'earlier labels'}` : '–',
  });
