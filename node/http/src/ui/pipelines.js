// Retraining pipelines, their runs and the results of their gates.

import { call, list, tryCall } from './api.js';
import { INTERVAL_NOTE, change, coverage, interval, labels, outcome } from './comparison.js';
import { h } from './dom.js';
import { badge, card, empty, facts, head, lineageLink, link, prose, quiet, table, time, wrapped } from './parts.js';
import { at } from './route.js';
import { count, duration, measure, number, plural, signed } from './words.js';

/** The maximum number of listed runs. */
const RUNS_MAX = 100;
/** The same on the page of a deployment. */
const RECENT_RUNS_MAX = 5;

/** @type {import('./parts.js').Section} */
export const pipelines = {
  name: 'Pipelines',
  key: 'p',
  every: 5,
  async show([name]) {
    if (name) return one(name);
    const [declared, started] = await Promise.all([call('Monitoring/ListPipelines'), call('Monitoring/ListPipelineRuns')]);
    const all = list(declared.pipelines);
    const title = head('Pipelines', 'Retraining that promotes a candidate only if it passes a gate against the champion.');
    if (!all.length)
      return [title, empty('No pipelines yet. Define one in YAML, then apply it.', 'covey apply -f pipeline.yaml')];
    const last = (/** @type {(run: any) => import('./dom.js').Child} */ shown) => (/** @type {any} */ pipeline) => {
      const run = list(started.runs).find((run) => run.pipeline === pipeline.name);
      return run ? shown(run) : '–';
    };
    return [
      title,
      card(
        'Pipelines',
        table(all, {
          pipeline: ({ name }) => link('pipelines', name),
          model: ({ model, alias }) => [link('models', model), ` @${alias}`],
          schedule: (pipeline) => schedule(pipeline) || '–',
          'last run': last(stage),
          gate: last(({ comparison }) => (comparison ? outcome(comparison) : '–')),
          started: last(({ startedAtMicros }) => time(startedAtMicros)),
        }),
      ),
    ];
  },
};

/** @param {any} pipeline */
const schedule = ({ schedule }) => (schedule ? [h('code', schedule.cron), ` ${schedule.timeZone || 'UTC'}`] : '');

/** @param {any} run */
const stage = ({ stage }) => badge(stage, stage === 'promoted' ? 'good' : stage === 'failed' ? 'bad' : 'calm');

/** @param {string} name */
async function one(name) {
  const [declared, started] = await Promise.all([
    tryCall('Monitoring/ListPipelines'),
    call('Monitoring/ListPipelineRuns', { pipeline: name }),
  ]);
  const [pipeline, runs] = [list(declared?.pipelines).find((it) => it.name === name), list(started.runs)];
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/pipelines', 'Pipelines']]);
  if (declared && !pipeline && !runs.length) return head(name, 'Pipeline not found.', breadcrumbs);
  const span = (/** @type {any} */ micros) => (number(micros) ? duration(number(micros) / 1e6) : '');
  return [
    head(name, [`${plural(runs.length, 'run')}. `, pipeline && lineageLink('pipeline', name)], breadcrumbs),
    card(
      'Runs',
      runs.length > RUNS_MAX ? `the newest ${RUNS_MAX} of ${count(runs.length)}` : null,
      runs.length ? runTable(runs.slice(0, RUNS_MAX)) : empty('No runs yet.', `covey pipeline start ${name}`),
    ),
    pipeline &&
      card(
        'Configuration',
        facts({
          model: [link('models', pipeline.model), ` @${pipeline.alias}`],
          dataset: link('datasets', pipeline.dataset),
          deployment: pipeline.deployment ? link('deployments', pipeline.deployment) : '',
          algorithm: pipeline.algorithm || 'custom job',
          gate: `${pipeline.gateMetric}, margin ${signed(pipeline.gateMargin)}${pipeline.gateDaysMin ? `, at least ${plural(pipeline.gateDaysMin, 'day')}` : ''}`,
          lookback: span(pipeline.lookbackMicros),
          holdout: span(pipeline.holdoutMicros),
          'label maturity': span(pipeline.labelMaturityMicros),
          cooldown: span(pipeline.cooldownMicros),
          schedule: schedule(pipeline),
        }),
      ),
  ];
}

/**
 * A card with the recent runs of each pipeline that moves a deployment's alias.
 * @param {any} spec
 */
export async function retraining({ model, alias }) {
  const declared = alias ? await tryCall('Monitoring/ListPipelines') : null;
  const own = list(declared?.pipelines).filter((it) => it.model === model && it.alias === alias);
  return Promise.all(
    own.map(async ({ name }) => {
      const started = await tryCall('Monitoring/ListPipelineRuns', { pipeline: name });
      if (!started) return null;
      const runs = list(started.runs).slice(0, RECENT_RUNS_MAX);
      return card(
        'Retraining',
        'newest runs first',
        runs.length ? runTable(runs) : quiet('No runs yet.'),
        h('p', 'All runs of ', link('pipelines', name)),
      );
    }),
  );
}

/**
 * Pipeline runs with the results of their gates.
 * @param {any[]} runs
 */
export const runTable = (runs) => [
  table(runs, {
    run: (run) => [
      run.job ? h('a', { href: at('jobs', run.job), title: 'Open the training job' }, `run ${run.number}`) : `run ${run.number}`,
      h('small', { title: run.trigger }, time(run.startedAtMicros)),
      run.cause && h('small', run.retestOf ? `retest of run ${run.retestOf}` : `started by ${run.cause}`),
    ],
    stage: (run) => [
      stage(run),
      run.candidate && h('small', `version ${run.candidate}${run.champion ? ` against ${run.champion}` : ''}`),
    ],
    gate: ({ comparison }) => (comparison ? outcome(comparison) : '–'),
    'champion → candidate': ({ comparison, champion, championMetric, candidateMetric }) =>
      comparison
        ? [change(comparison), h('small', comparison.metric)]
        : champion
          ? change({ baseline: championMetric, candidate: number(candidateMetric) })
          : measure(candidateMetric ?? NaN),
    improvement: ({ comparison, reason, trigger }) =>
      comparison ? interval(comparison) : wrapped(reason ? prose(reason) : quiet(trigger)),
    '#labels': ({ comparison }) => (comparison ? labels(comparison) : '–'),
    coverage: ({ comparison }) => (comparison ? coverage(comparison) : '–'),
  }),
  runs.some(({ comparison }) => comparison) && h('p.details', INTERVAL_NOTE),
];
