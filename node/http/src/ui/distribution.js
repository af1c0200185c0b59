// The reference and current distribution of one feature, in one window and segment.

import { call, list } from './api.js';
import { DIGIT, scale, steps, valueAxis } from './chart.js';
import { choice } from './controls.js';
import { h, plot, s } from './dom.js';
import { inputName, segmentName } from './names.js';
import { card, chips, empty, facts, head, restricted, table, versionLink } from './parts.js';
import { at, withQuery } from './route.js';
import { distributionUrl, finding, ranked, reference, status, windowQuery } from './verdict.js';
import { segmentChoice, select, windowChoice } from './windows.js';
import { count, measure, minute, number, pValue, percent, plural, shortened, signed } from './words.js';

const [BARS, TOP] = [210, 8];
/** The maximum number of letters in a bin's label. */
const LETTERS_MAX = 18;

/**
 * @param {string} deployment
 * @param {string} feature
 * @param {URLSearchParams} query
 */
export async function distribution(deployment, feature, query) {
  const selection = await select(deployment, query);
  const { report, segment } = selection;
  /** @type {[string, string][]} */
  const breadcrumbs = [
    ['#/drift', 'Drift'],
    [withQuery(at('drift', deployment), { ...(report && windowQuery(report)), segment }), deployment],
  ];
  const features = report ? ranked(report) : [];
  const open = (/** @type {string} */ name) => void (location.hash = distributionUrl(deployment, report, name, segment));
  /** @type {[string, string][]} */
  const options = features.map((score) => [score.feature, `${inputName(score.feature)}${score.drifted ? ', drifted' : ''}`]);
  const tools = h(
    'div.tools',
    options.length > 0 && choice('Feature', options, feature, open),
    windowChoice(selection),
    segmentChoice(selection),
  );
  if (!report)
    return [
      head(inputName(feature), '', breadcrumbs),
      tools,
      empty('No result for this window and segment.', `covey drift list ${deployment}`),
    ];
  const { model, version, windowStartMicros = '0' } = report;
  const found = await call('Monitoring/GetDriftDistribution', {
    deployment,
    feature,
    segment,
    model,
    version,
    windowStartMicros,
  });
  const rows = segment ? `Segment ${segmentName(segment)}` : 'All rows';
  const about = `${rows} in the window from ${minute(windowStartMicros)} UTC, served by `;
  const bins = list(found.bins);
  return [
    head(inputName(feature), [about, versionLink('models', model, version), '.'], breadcrumbs),
    tools,
    card(
      'Reference and current distribution',
      bins.some(({ lower, upper }) => lower !== undefined || upper !== undefined)
        ? 'share of rows; bins differ in width'
        : 'share of rows',
      found.masked
        ? restricted()
        : bins.length
          ? plot(`Distributions of ${inputName(feature)}`, (width, at) => draw(bins, width, at))
          : h('p.quiet', 'No rows.'),
    ),
    !found.masked && evidence(found),
    list(found.newExamples).length > 0 &&
      card('New categories', `examples of about ${count(found.newDistinct)} that training did not see`, chips(found.newExamples)),
    bins.length > 0 &&
      card(
        'Bins',
        table(bins, {
          bin: ({ label }) => label,
          '#reference': ({ referenceShare }) => percent(referenceShare),
          '#current': ({ share }) => percent(share),
          '#change in points': ({ share, referenceShare }) => signed((number(share) - number(referenceShare)) * 100),
          '#reference rows': ({ referenceRows }) => count(referenceRows),
          '#current rows': ({ rows }) => count(rows),
        }),
      ),
  ];
}

/** The statistics behind a feature's result. @param {any} found */
function evidence(found) {
  const { score } = found;
  const isCompared = score && ['', 'drifted', 'stable'].includes(found.status ?? '');
  const optional = (/** @type {any} */ value, /** @type {(value: any) => string} */ shown) =>
    value === undefined ? '' : shown(value);
  return card(
    'Result',
    h('p.verdict', isCompared ? finding(score) : status(found)),
    facts({
      reference: reference(found),
      current: plural(number(found.rows), 'row'),
      ...(score && {
        'effect on the prediction': optional(score.effect, signed),
        'adjusted p-value': optional(score.pValue, pValue),
        'excess PSI': optional(score.excessPsi, measure),
        PSI: measure(score.psi),
        'Jensen-Shannon distance': measure(score.js),
        'Kolmogorov-Smirnov': optional(score.ks, measure),
        'new categories': optional(score.newCategories, percent),
      }),
    }),
  );
}

/**
 * A pair of bars per bin.
 * @param {any[]} bins
 * @param {number} width
 * @param {import('./dom.js').Pointer | null} pointer
 */
function draw(bins, width, pointer) {
  const ticks = steps(0, Math.max(...bins.flatMap(({ share, referenceShare }) => [number(share), number(referenceShare)])), 4);
  const labels = bins.map(({ label = '' }) => shortened(label, LETTERS_MAX));
  const left = 12 + DIGIT * Math.max(...ticks.map((tick) => percent(tick).length));
  const step = (width - left) / bins.length;
  const longest = DIGIT * Math.max(...labels.map(({ length }) => length));
  const isTilted = longest > step - 6;
  const height = BARS + (isTilted ? 18 + longest * 0.8 : 22);
  const y = scale([0, ticks[ticks.length - 1]], [BARS, TOP]);
  const chosen = pointer ? bins[Math.floor((pointer.x - left) / step)] : undefined;
  const barWidth = Math.min(step * 0.38, 44);
  const pair = (/** @type {any} */ bin, /** @type {number} */ index) => {
    const middle = left + (index + 0.5) * step;
    const column = (/** @type {string} */ kind, /** @type {number} */ x, /** @type {number} */ share) => {
      // A minimum height keeps small shares visible.
      const tall = share && Math.max(BARS - y(share), 1.5);
      return s(kind, { x, y: BARS - tall, width: barWidth, height: tall });
    };
    const place = isTilted ? { transform: `translate(${middle + 3} ${BARS + 10}) rotate(-55)` } : { x: middle, y: BARS + 17 };
    return [
      bin === chosen && s('rect.provisional', { x: middle - step / 2, y: TOP, width: step, height: BARS - TOP }),
      column('rect.fill.reference.c6', middle - barWidth, number(bin.referenceShare)),
      column('rect.fill.current.c1', middle, number(bin.share)),
      (bins.length - 1 - index) % Math.ceil(15 / step) === 0 && s(isTilted ? 'text.end' : 'text.middle', place, labels[index]),
    ];
  };
  return [
    h(
      'ul.legend',
      h('li.c6', 'reference', chosen && h('b', percent(chosen.referenceShare))),
      h('li.c1', 'current', chosen && h('b', percent(chosen.share))),
      chosen && h('li.at', chosen.label),
    ),
    s(
      'svg',
      { width, height, viewBox: `0 0 ${width} ${height}`, 'aria-hidden': 'true' },
      valueAxis(ticks, y, [left, width], percent),
      bins.map(pair),
    ),
  ];
}
