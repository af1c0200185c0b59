// Explains the drift status of one window: its reference, features and segments.

import { list } from './api.js';
import { h } from './dom.js';
import { excess } from './heat.js';
import { inputName, segmentName } from './names.js';
import { badge, card, facts, quiet, row, table, tall, versionLink, wrapped } from './parts.js';
import { at, here, withQuery } from './route.js';
import { count, measure, minute, number, pValue, percent, plural, signed } from './words.js';

/** The name under which predictions are scored. */
export const PREDICTION = 'prediction';
/** The maximum number of features linked in one table cell or alert. */
const LINKED_MAX = 5;

/** Descriptions of the reasons for drift. @type {Record<string, string>} */
const REASONS = {
  distribution: 'the distribution changed',
  tail: 'extreme values changed',
  value: 'the share of one value changed',
  missing: 'the share of missing values changed',
  new_categories: 'more unseen categories',
};

/** Descriptions of input faults. @type {Record<string, string>} */
const FAULTS = {
  unit_change: 'the values have another magnitude',
  stuck_value: 'nearly all rows have one value',
  null_jump: 'more values are missing',
};

/** Identifies the window of a report or alert in a URL. @param {any} report */
export const windowQuery = ({ windowStartMicros, version }) => ({ window: windowStartMicros ?? 0, version });

/**
 * The URL of a feature's distributions.
 * @param {string} deployment
 * @param {any} report A report or an alert.
 * @param {string} feature
 * @param {string} [segment]
 */
export const distributionUrl = (deployment, report, feature, segment) =>
  withQuery(at('drift', deployment, feature), { ...windowQuery(report), segment });

/**
 * Links to the distributions of the most important features.
 * @param {string} deployment
 * @param {any} report A report or an alert.
 * @param {string[]} features
 * @param {string} [segment]
 */
export const featureLinks = (deployment, report, features, segment) => [
  row(features.slice(0, LINKED_MAX).map((it) => h('a', { href: distributionUrl(deployment, report, it, segment) }, inputName(it)))),
  features.length > LINKED_MAX && ` and ${features.length - LINKED_MAX} more`,
];

/**
 * Links to the distributions of a segment's drifted features. A masked segment cannot be selected.
 * @param {string} deployment
 * @param {any} report A report or an alert.
 * @param {any} segment
 */
export const segmentLinks = (deployment, report, { segment, features, masked }) =>
  masked ? row(list(features).map(inputName)) : featureLinks(deployment, report, list(features), segment);

/** The status of a report, segment or distribution. @param {any} report */
export function status({ status, drifted, preliminary }) {
  if (preliminary) return badge('preliminary');
  if (drifted || status === 'drifted') return badge('drifted', 'warn');
  return !status || status === 'stable' ? badge('stable', 'good') : badge(status.replaceAll('_', ' '));
}

/** Describes the reference of a report or distribution. @param {any} report */
export function reference({ status, referencePeriod, referenceRows }) {
  const period = referencePeriod && `served from ${minute(referencePeriod.fromMicros)} to ${minute(referencePeriod.untilMicros)}`;
  // Results from before cluster version 3 have neither a status nor a reference size.
  return `${period || 'training data'}${status ? `, ${plural(number(referenceRows), 'row')}` : ''}`;
}

/** Whether a feature drifted, and why. @param {any} score */
export function finding({ masked, drifted, reason, fault, usual }) {
  if (masked) return quiet('restricted');
  if (fault) return [badge('drifted', 'warn'), ' ', badge('fault', 'bad'), ' ', FAULTS[fault] ?? fault];
  if (drifted) return [badge('drifted', 'warn'), ' ', REASONS[reason] ?? reason];
  return quiet(usual ? 'no drift; usual for this traffic' : 'no drift');
}

/**
 * A report's scores: the drifted features in the server's order of importance, then the others by excess PSI.
 * @param {any} report
 */
export function ranked({ scores, driftedFeatures }) {
  const order = list(driftedFeatures);
  const rank = (/** @type {any} */ { feature, drifted }) =>
    order.includes(feature) ? order.indexOf(feature) : order.length + (drifted ? 0 : 1);
  return list(scores).toSorted((one, other) => rank(one) - rank(other) || excess(other) - excess(one));
}

/**
 * The reason for a report's status, in sentences.
 * @param {any} report
 * @param {any} monitor
 */
function explanation(report, monitor) {
  const minimum = monitor ? ` The monitor requires ${plural(number(monitor.rowsMin), 'row')}.` : '';
  if (report.status === 'too_few_rows') return `There are too few rows to evaluate.${minimum}`;
  if (report.status === 'no_reference' && !report.referencePeriod && !report.segment)
    return `The reference has too few rows, so a baseline is learned from the first windows.${minimum}`;
  if (report.status === 'no_reference') return `The reference is unavailable or has too few rows.${minimum}`;
  const scores = list(report.scores);
  const drifted = report.status ? list(report.driftedFeatures) : scores.filter((it) => it.drifted).map((it) => it.feature);
  const inputs = (/** @type {string[]} */ names) => names.filter((name) => name !== PREDICTION).length;
  const share = `${inputs(drifted)} of ${plural(inputs(scores.map(({ feature }) => feature)), 'input')}`;
  const watched = drifted.filter((name) => list(monitor?.watch).includes(name));
  const segments = list(report.segments).filter((segment) => segment.drifted);
  return [
    segments.length > 0 && `${plural(segments.length, 'segment')} drifted.`,
    segments.length > 0 && 'Across all rows,',
    drifted.includes(PREDICTION) ? `${segments.length ? 'the' : 'The'} prediction and ${share} drifted.` : `${share} drifted.`,
    list(report.faults).length > 0 && `Check the data pipeline of ${report.faults.map(inputName).join(', ')}.`,
    watched.length > 0 && `The monitor watches ${watched.map(inputName).join(', ')}.`,
    drifted.length > 0 && !report.drifted && 'That is not enough to mark the window.',
    report.preliminary && 'The window has not ended, so it raises no alert and will be evaluated again.',
  ]
    .filter(Boolean)
    .join(' ');
}

/** The monitor's current settings that decide a status. @param {any} monitor */
function rules(monitor) {
  const { defaults, psiThreshold, jsThreshold, ksThreshold, newCategoryShare, driftShare, watch } = monitor;
  const thresholds = [
    defaults?.thresholds ? 'default' : `PSI ${measure(psiThreshold)}, Jensen-Shannon ${measure(jsThreshold)}`,
    ksThreshold && `Kolmogorov-Smirnov ${measure(ksThreshold)}`,
    newCategoryShare && `new categories ${percent(newCategoryShare)}`,
  ];
  const triggers = [
    `${percent(driftShare)} of inputs`,
    list(watch).length > 0 && 'a watched feature',
    defaults?.driftShare && 'the prediction, missing values or new categories',
    defaults?.driftShare && defaults.thresholds && 'one broken or far shifted input',
  ];
  return `Thresholds: ${thresholds.filter(Boolean).join(', ')}. The monitor alerts on drift in ${triggers.filter(Boolean).join(', or in ')}.`;
}

/**
 * The status of a window with its explanation.
 * @param {any} report
 * @param {any} monitor
 */
export const summary = (report, monitor) => [
  h('p.verdict', status(report), ' ', explanation(report, monitor)),
  facts({
    version: versionLink('models', report.model, report.version),
    rows: count(report.rows),
    ...(report.effectiveRows && { 'effective rows': count(report.effectiveRows) }),
    reference: reference(report),
    ...(report.noise && {
      'usual range': `from ${plural(number(report.noiseWindows), report.noise === 'learned' ? 'served window' : 'training window')}`,
    }),
  }),
  monitor && h('p.details', rules(monitor)),
];

/**
 * The scores of a window.
 * @param {string} deployment
 * @param {any} report
 */
export function featureTable(deployment, report) {
  const visible = (/** @type {(score: any) => string} */ shown) => (/** @type {any} */ score) =>
    score.masked ? '–' : shown(score);
  return (
    list(report.scores).length > 0 &&
    card(
      'Features',
      'drifted first, by their estimated effect on the mean prediction; p-values are adjusted for multiple tests',
      table(ranked(report), {
        feature: ({ feature }) =>
          wrapped(h('a.accent', { href: distributionUrl(deployment, report, feature, report.segment) }, inputName(feature))),
        result: finding,
        '#effect': ({ effect }) => signed(effect ?? NaN),
        '#p-value': (score) => pValue(score.pValue),
        '#excess PSI': ({ excessPsi }) => measure(excessPsi ?? NaN),
        '#PSI': visible(({ psi }) => measure(psi)),
      }),
    )
  );
}

/**
 * The segments of a window, drifted first.
 * @param {string} deployment
 * @param {any} report
 */
export const segmentTable = (deployment, report) =>
  list(report.segments).length > 0 &&
  card(
    'Segments',
    'each compared with the same segment of the reference',
    tall(
      table(
        list(report.segments).toSorted((one, other) => Number(Boolean(other.drifted)) - Number(Boolean(one.drifted))),
        {
          segment: ({ segment, masked }) =>
            masked ? segmentName(segment) : h('a.accent', { href: here({ ...windowQuery(report), segment }) }, segmentName(segment)),
          status: (segment) => (segment.masked && !segment.drifted ? quiet('restricted') : status(segment)),
          'drifted features': (segment) => wrapped(segmentLinks(deployment, report, segment)),
          '#rows': ({ rows, masked }) => (masked ? '–' : count(rows)),
          '#reference rows': ({ referenceRows, masked }) => (masked ? '–' : count(referenceRows)),
        },
      ),
    ),
  );
