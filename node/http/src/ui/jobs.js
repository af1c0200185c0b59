// Training, batch prediction and custom jobs.

import { call, list, tryCall } from './api.js';
import { bar, lines } from './chart.js';
import { choice } from './controls.js';
import { h } from './dom.js';
import {
  badge,
  card,
  empty,
  errorNote,
  facts,
  head,
  link,
  pair,
  prose,
  quiet,
  restricted,
  table,
  time,
  versionLink,
  wrapped,
} from './parts.js';
import { replayResult } from './replay.js';
import { at, update } from './route.js';
import { count, duration, measure, number, plural, word } from './words.js';

/** The maximum number of listed jobs, and of those whose progress is requested. */
const [JOBS_MAX, PROGRESS_MAX] = [200, 20];

/** @type {Record<string, 'good' | 'warn' | 'bad' | 'calm'>} */
const TONES = { pending: 'calm', running: 'warn', succeeded: 'good', failed: 'bad', cancelled: 'calm' };
/** Labels for the stages whose API names are not self-explanatory. @type {Record<string, string>} */
const STAGES = { settings: 'hyperparameter search', measuring: 'evaluating' };

/** @type {import('./parts.js').Section} */
export const jobs = {
  name: 'Jobs',
  key: 'j',
  every: 3,
  async show([id], query) {
    if (id) return one(id);
    const all = list((await call('Training/ListJobs')).jobs);
    const title = head('Jobs', 'Training, batch prediction, replay and custom jobs.');
    if (!all.length) return [title, empty('No jobs yet.', 'covey train --help')];
    const wanted = query.get('state') ?? '';
    const matches = (/** @type {string} */ state) => all.filter((job) => !state || stateOf(job) === state);
    /** @type {[string, string][]} */
    const states = ['', ...Object.keys(TONES)].map((state) => [state, `${state || 'all'} (${count(matches(state).length)})`]);
    const found = matches(wanted);
    return [
      title,
      h(
        'div.tools',
        choice('State', states, wanted, (state) => update({ state })),
      ),
      card(
        'Jobs',
        found.length > JOBS_MAX ? `the newest ${JOBS_MAX} of ${count(found.length)}` : 'newest first',
        found.length ? await jobTable(found.slice(0, JOBS_MAX)) : quiet('None.'),
      ),
    ];
  },
};

/** @param {any} job */
const stateOf = ({ state }) => word(state, 'JOB_STATE_');

/** @param {any} job */
export const isActive = (job) => ['pending', 'running'].includes(stateOf(job));

/** @param {any} job */
const state = (job) => badge(stateOf(job), TONES[stateOf(job)]);

/** @param {any} job */
const kind = ({ spec, replay }) => (replay ? 'replay' : spec.run ? 'custom job' : spec.batch ? 'batch prediction' : spec.algorithm);

/** The time from submission until the end, or until now. @param {any} job */
const elapsed = (job) =>
  duration(Math.max((isActive(job) ? Date.now() * 1e3 : number(job.updatedAtMicros)) - number(job.submittedAtMicros), 0) / 1e6);

/** @param {any} job */
const modelOf = ({ spec, version }) => (!spec.model ? '' : version ? versionLink('models', spec.model, version) : spec.model);

/** @param {any} job */
function progress({ progress }) {
  if (!progress?.stage) return '';
  const { stage, done, total, waitsFor } = progress;
  if (waitsFor) return ['waiting for ', link('jobs', waitsFor)];
  const amount = number(total) ? `, ${count(done)} of ${count(total)}` : '';
  return h('div.progress', number(total) > 0 && bar(number(done) / number(total)), `${STAGES[stage] ?? stage}${amount}`);
}

/**
 * A table of jobs. Lists omit the progress, so it is requested for each active job.
 * @param {any[]} listed
 */
export async function jobTable(listed) {
  const active = listed.filter(isActive).slice(0, PROGRESS_MAX);
  const current = await Promise.all(active.map(({ id }) => tryCall('Training/GetJob', { id })));
  return table(
    listed.map((job) => current[active.indexOf(job)] ?? job),
    {
      job: (job) => [h('a.id', { href: at('jobs', job.id), title: job.id }, job.id), h('small', kind(job))],
      state,
      'progress or error': (job) => (job.reason ? wrapped(prose(job.reason)) : progress(job)),
      model: (job) => modelOf(job) || '–',
      submitted: ({ submittedAtMicros }) => time(submittedAtMicros),
      '#duration': elapsed,
    },
  );
}

/** @param {string} id */
async function one(id) {
  const job = await call('Training/GetJob', { id });
  const { spec } = job;
  const log = spec.run && (await tryCall('Training/GetJobLog', { id }));
  // Steps that compute no loss report 0.
  const losses = list(job.losses)
    .map(number)
    .filter(Boolean)
    .map((loss, step) => [step + 1, loss]);
  const metrics = Object.entries(job.metrics ?? {}).sort();
  const parameters = { ...spec.parameters, ...spec.textParameters };
  return [
    head(
      id,
      [state(job), ` ${kind(job)}, submitted `, time(job.submittedAtMicros), job.submittedBy && ` by ${job.submittedBy}`],
      [['#/jobs', 'Jobs']],
    ),
    job.reason && errorNote(job.reason),
    job.replay && stateOf(job) === 'succeeded' && (await replayResult(id)),
    card(
      'Details',
      facts({
        progress: progress(job),
        duration: elapsed(job),
        dataset: !spec.dataset
          ? ''
          : spec.datasetVersion
            ? versionLink('datasets', spec.dataset, spec.datasetVersion)
            : spec.dataset,
        model: modelOf(job),
        deployment: spec.batch ? link('deployments', spec.batch.deployment) : '',
        rows: spec.batch && !job.replay ? count(spec.batch.rows) : '',
        search: spec.search ? `${spec.search.method}${spec.search.trials ? `, ${plural(spec.search.trials, 'trial')}` : ''}` : '',
        image: spec.run?.image ?? '',
        command: spec.run?.command ? h('code', spec.run.command.join(' ')) : '',
        node: job.progress?.node ?? job.coordinator ?? '',
      }),
    ),
    pair(
      losses.length > 1 &&
        card('Training curve', 'loss after each step', lines('Loss after each step', [{ name: 'loss', points: losses }])),
      metrics.length > 0 &&
        !job.replay &&
        card(
          'Metrics',
          'in-sample, except holdout_* and validation_loss',
          facts(Object.fromEntries(metrics.map(([name, value]) => [name, measure(value)]))),
        ),
      Object.keys(parameters).length > 0 && card('Hyperparameters', facts(parameters)),
    ),
    spec.run && card('Log', log ? h('pre', { tabindex: 0 }, log.text || 'No output.') : restricted()),
  ];
}
