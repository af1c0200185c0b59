// Drift, alerts, model quality and retraining.

import { call, list, tryCall } from './api.js';
import { lines, spark } from './chart.js';
import { h } from './dom.js';
import { heat } from './heat.js';
import { at, badge, card, empty, head, link, pair, quiet, table } from './parts.js';
import { ago, count, duration, measure, number, timestamp } from './words.js';

/** The length of the windows of deployments without a monitor, in microseconds. */
const DAY = 86_400e6;
/** How many alerts and runs of a pipeline are listed. */
const LISTED = 20;

/** @type {import('./parts.js').Section} */
export const drift = {
  name: 'Drift',
  every: 15,
  async show([name]) {
    const [deployed, watched] = await Promise.all([call('Serving/ListDeployments'), call('Monitoring/ListMonitors')]);
    const monitor = (/** @type {string} */ name) => list(watched.monitors).find(({ deployment }) => deployment === name);
    if (name) return one(name, monitor(name));
    const deployments = list(deployed.deployments);
    const title = head('Drift', 'Serving data compared with training data, per window.');
    if (!deployments.length)
      return [title, empty('No deployments to monitor yet.', 'covey deploy fraud --model fraud --alias champion')];
    const found = await Promise.all(deployments.map(({ spec }) => tryCall('Monitoring/ListDrift', { deployment: spec.name })));
    const last = (/** @type {number} */ index) => list(found[index]?.reports).at(-1);
    return [
      title,
      card(
        'Deployments',
        table(deployments, {
          deployment: ({ spec }) => link('drift', spec.name),
          'last window': (_, index) => (last(index) ? ago(last(index).windowStartMicros) : quiet('none yet')),
          status: (_, index) => last(index) && verdict(last(index)),
          '#drifted features': (_, index) => {
            const scores = list(last(index)?.scores);
            return `${scores.filter(({ drifted }) => drifted).length} of ${scores.length}`;
          },
          'most drifted feature': (_, index) => spark(list(found[index]?.reports).slice(-60).map(most)),
          monitor: ({ spec }) => monitor(spec.name)?.name ?? quiet('none'),
        }),
      ),
    ];
  },
};

/** The largest distance of a feature in a window. @param {any} report */
const most = ({ scores }) => Math.max(0, ...list(scores).map(({ js }) => number(js)));

/** @param {any} report */
const verdict = ({ drifted, preliminary }) =>
  preliminary ? badge('preliminary') : drifted ? badge('drifted', 'warn') : badge('within limits', 'good');

/**
 * @param {string} deployment
 * @param {any} monitor
 */
async function one(deployment, monitor) {
  const [drifted, raised, measured, retrained] = await Promise.all([
    call('Monitoring/ListDrift', { deployment }),
    call('Monitoring/ListAlerts', { deployment }),
    call('Monitoring/GetPerformance', { deployment }),
    monitor?.pipeline ? tryCall('Monitoring/ListPipelineRuns', { pipeline: monitor.pipeline }) : null,
  ]);
  const [reports, alerts, windows, runs] = [
    list(drifted.reports),
    list(raised.alerts),
    list(measured.windows),
    list(retrained?.runs),
  ];
  const span = number(monitor?.windowMicros) || DAY;
  const about = monitor
    ? `Monitored by ${monitor.name} in windows of ${duration(span / 1e6)}.`
    : 'Define a monitor to get drift alerts.';
  const quality = (/** @type {string} */ title, /** @type {string} */ name) =>
    card(
      title,
      'by event time, for labeled predictions',
      lines(
        title,
        [{ name: title, points: windows.map((window) => [number(window.windowStartMicros) / 1e6, number(window[name])]) }],
        { time: true },
      ),
    );
  return [
    head(deployment, about, [
      ['#/drift', 'Drift'],
      [at('deployments', deployment), 'Deployment'],
    ]),
    card(
      'Drift by feature',
      'Jensen-Shannon distance between serving and training data',
      reports.length
        ? heat(reports, span)
        : empty(
            'No results yet. Windows are evaluated when they end. To evaluate now, run:',
            `covey drift flush ${deployment}`,
          ),
    ),
    windows.length
      ? pair(quality('AUC', 'auc'), quality('Log loss', 'logLoss'))
      : card(
          'Quality',
          empty(
            'No labels yet. Push labels to see AUC and log loss.',
            `covey label push ${deployment} --file outcomes.csv`,
          ),
        ),
    card(
      'Alerts',
      alerts.length > LISTED ? `the newest of ${count(alerts.length)}` : null,
      alerts.length
        ? table(alerts.slice(-LISTED).toReversed(), {
            window: ({ windowStartMicros }) => timestamp(windowStartMicros).slice(0, 16),
            features: ({ features }) => list(features).join(', '),
            version: ({ model, version }) => h('a', { href: at('models', model, version) }, `${model} ${version}`),
            monitor: ({ monitor }) => monitor,
            raised: ({ atMicros }) => ago(atMicros),
          })
        : quiet('None.'),
    ),
    runs.length > 0 &&
      card(
        'Retraining',
        `by the pipeline ${monitor.pipeline}`,
        table(runs.slice(0, LISTED), {
          run: ({ number }) => number,
          stage: ({ stage }) => badge(stage, stage === 'promoted' ? 'good' : stage === 'failed' ? 'bad' : 'calm'),
          reason: ({ reason, trigger }) => reason || trigger,
          '#candidate': ({ candidateMetric }) => measure(candidateMetric ?? NaN),
          '#champion': ({ championMetric }) => measure(championMetric ?? NaN),
          started: ({ startedAtMicros }) => ago(startedAtMicros),
        }),
      ),
  ];
}
