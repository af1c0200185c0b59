// Drift, alerts, model quality and retraining.

import { call, list, tryCall } from './api.js';
import { spark } from './chart.js';
import { distribution } from './distribution.js';
import { h } from './dom.js';
import { FEATURES_MAX, excess, heat } from './heat.js';
import { segmentName } from './names.js';
import { card, empty, head, link, prose, quiet, table, tall, time, versionLink, wrapped } from './parts.js';
import { runTable } from './pipelines.js';
import { quality } from './quality.js';
import { at, here } from './route.js';
import {
  distributionUrl,
  featureLinks,
  featureTable,
  segmentLinks,
  segmentTable,
  status,
  summary,
  windowQuery,
} from './verdict.js';
import { REPORTS_MAX, segmentChoice, select, windowChoice } from './windows.js';
import { ago, duration, minute, number } from './words.js';

/** The window length of deployments without a monitor, in microseconds. */
const DAY = 86_400e6;
/** The maximum number of listed alerts, pipeline runs and segments of one alert. */
const [ALERTS_MAX, RUNS_MAX, SEGMENTS_MAX] = [20, 5, 5];

/** @type {import('./parts.js').Section} */
export const drift = {
  name: 'Drift',
  key: '6',
  every: 15,
  async show([name, feature], query) {
    if (feature) return distribution(name, feature, query);
    const [deployed, monitored] = await Promise.all([
      call('Serving/ListDeployments', { name }),
      tryCall('Monitoring/ListMonitors'),
    ]);
    const monitor = (/** @type {string} */ name) => list(monitored?.monitors).find(({ deployment }) => deployment === name);
    const deployments = list(deployed.deployments);
    if (name) return one(deployments[0].spec, monitored && monitor(name), query);
    const title = head('Drift', 'Served features and predictions compared with a reference, per window.');
    if (!deployments.length)
      return [title, empty('No deployments to monitor yet.', 'covey deploy fraud --model fraud --alias champion')];
    const found = await Promise.all(
      deployments.map(({ spec }) => tryCall('Monitoring/ListDrift', { deployment: spec.name, limit: REPORTS_MAX })),
    );
    const last = (/** @type {number} */ index) => list(found[index]?.reports).at(-1);
    return [
      title,
      card(
        'Deployments',
        table(deployments, {
          deployment: ({ spec }) => link('drift', spec.name),
          'last window': (_, index) => (last(index) ? ago(last(index).windowStartMicros) : quiet('none yet')),
          status: (_, index) => last(index) && status(last(index)),
          '#drifted features': (_, index) => {
            const scores = list(last(index)?.scores);
            return scores.length ? `${scores.filter(({ drifted }) => drifted).length} of ${scores.length}` : '–';
          },
          'most drifted feature': (_, index) => spark(list(found[index]?.reports).map(largest)),
          monitor: ({ spec }) => monitor(spec.name)?.name ?? quiet('none'),
        }),
      ),
    ];
  },
};

/** The largest excess PSI in a window. @param {any} report */
const largest = ({ scores }) => Math.max(0, ...list(scores).map(excess));

/**
 * @param {any} spec
 * @param {any} monitor `null` if the user may not list monitors.
 * @param {URLSearchParams} query
 */
async function one(spec, monitor, query) {
  const deployment = spec.name;
  const [selection, raised, retrained] = await Promise.all([
    select(deployment, query),
    call('Monitoring/ListAlerts', { deployment, limit: ALERTS_MAX }),
    monitor?.pipeline ? tryCall('Monitoring/ListPipelineRuns', { pipeline: monitor.pipeline }) : null,
  ]);
  const { reports, report, hasOlder } = selection;
  const range = { fromMicros: hasOlder ? reports[0].windowStartMicros : undefined, untilMicros: query.get('until') ?? undefined };
  const windowMicros = number(monitor?.windowMicros) || DAY;
  const about = monitor
    ? `Monitored by ${monitor.name} in windows of ${duration(windowMicros / 1e6)}. Times are in UTC.`
    : monitor !== null && 'Define a monitor to get drift alerts.';
  const runs = list(retrained?.runs);
  return [
    head(deployment, about, [
      ['#/drift', 'Drift'],
      [at('deployments', deployment), 'Deployment'],
    ]),
    history(deployment, selection, windowMicros, query.has('until')),
    (reports.length > 0 || selection.segment) &&
      card(
        'Window status',
        h('div.tools', windowChoice(selection), segmentChoice(selection)),
        report ? summary(report, monitor) : h('p.quiet', 'No result for this window and segment.'),
      ),
    report && [featureTable(deployment, report), segmentTable(deployment, report)],
    quality(spec, range, query),
    alertTable(deployment, list(raised.alerts)),
    runs.length > 0 &&
      card(
        'Retraining',
        'newest runs first',
        runTable(runs.slice(0, RUNS_MAX)),
        h('p', 'All runs of ', link('pipelines', monitor.pipeline)),
      ),
  ];
}

/**
 * The heat map, with links to older windows.
 * @param {string} deployment
 * @param {import('./windows.js').Selection} selection
 * @param {number} windowMicros
 * @param {boolean} hasNewer
 */
function history(deployment, { reports, report, segment, hasOlder }, windowMicros, hasNewer) {
  const features = new Set(reports.flatMap(({ scores }) => list(scores).map(({ feature }) => feature)));
  const href = (/** @type {any} */ it, /** @type {string} */ feature) => distributionUrl(deployment, it, feature, segment);
  const page = (/** @type {string} */ label, /** @type {string | null} */ until) =>
    h('a', { href: here({ until, window: null, version: null }) }, label);
  const notes = [
    'population stability index (PSI) above chance',
    segment && `in ${segmentName(segment)}`,
    features.size > FEATURES_MAX && `the ${FEATURES_MAX} most drifted of ${features.size} features`,
  ];
  // The next page repeats the oldest window, whose versions may span both pages.
  const older = hasOlder && page('Older windows', String(number(reports[0].windowStartMicros) + 1));
  return card(
    'Drift by feature',
    notes.filter(Boolean).join(', '),
    features.size
      ? heat({ reports, chosen: report, windowMicros, href })
      : reports.length
        ? quiet('No window has been compared with a reference yet.')
        : empty('No results yet. Windows are evaluated when they end. To evaluate now, run:', `covey drift flush ${deployment}`),
    (hasOlder || hasNewer) && h('p.tools', older, hasNewer && page('Newest windows', null)),
  );
}

/**
 * @param {string} deployment
 * @param {any[]} alerts
 */
const alertTable = (deployment, alerts) =>
  card(
    'Alerts',
    alerts.length === ALERTS_MAX ? `the newest ${ALERTS_MAX}` : null,
    alerts.length
      ? tall(
          table(alerts.toReversed(), {
            window: (alert) => h('a', { href: here({ ...windowQuery(alert), segment: null }) }, minute(alert.windowStartMicros)),
            features: (alert) => wrapped(featureLinks(deployment, alert, list(alert.features))),
            ...(alerts.some(({ faults }) => faults) && {
              'broken inputs': (alert) => wrapped(featureLinks(deployment, alert, list(alert.faults))),
            }),
            ...(alerts.some(({ segments }) => segments) && { segments: (alert) => wrapped(alertSegments(deployment, alert)) }),
            version: ({ model, version }) => versionLink('models', model, version),
            ...(alerts.some(({ run, skipReason }) => run || skipReason) && {
              retraining: ({ run, skipReason }) => (run ? `run ${run}` : skipReason ? wrapped(prose(skipReason)) : '–'),
            }),
            raised: ({ atMicros }) => time(atMicros),
          }),
        )
      : quiet('None.'),
  );

/**
 * The drifted segments of an alert, with links to their distributions.
 * @param {string} deployment
 * @param {any} alert
 */
export function alertSegments(deployment, alert) {
  const segments = list(alert.segments);
  return [
    segments.slice(0, SEGMENTS_MAX).map((it) => h('div', `${segmentName(it.segment)}: `, segmentLinks(deployment, alert, it))),
    segments.length > SEGMENTS_MAX && h('div', `and ${segments.length - SEGMENTS_MAX} more segments`),
  ];
}
