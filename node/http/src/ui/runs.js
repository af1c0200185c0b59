// Experiments and their runs, side by side.

import { call, list } from './api.js';
import { lines } from './chart.js';
import { h } from './dom.js';
import { at, badge, card, empty, head, link, pair, quiet, table } from './parts.js';
import { ago, duration, measure, number, plural, timestamp, word } from './words.js';

/** How many runs are listed, and how many can be compared: as many as there are colors. */
const [LISTED, COMPARED] = [100, 8];
/** How many metrics and parameters a list of runs has, and how many metrics of compared runs are drawn. */
const [COLUMNS, DRAWN] = [4, 6];
/** How many points of a metric are drawn. */
const POINTS = 2000;

/** The IDs of the selected runs. @type {Set<string>} */
const selected = new Set();

/** @type {import('./parts.js').Section} */
export const runs = {
  name: 'Runs',
  every: 15,
  async show([experiment, ids]) {
    if (ids) return compare(experiment, ids.split(',').slice(0, COMPARED));
    if (experiment) return all(experiment);
    const experiments = list((await call('Tracking/ListExperiments')).experiments);
    const newest = await Promise.all(experiments.map(({ name }) => search(name, 1)));
    return [
      head('Runs', 'Experiment runs with their parameters and metrics, including runs from MLflow clients.'),
      newest.some(({ runs }) => runs.length)
        ? card(
            'Experiments',
            table(experiments, {
              experiment: ({ name }) => link('runs', name),
              'newest run': (_, index) => newest[index].runs.map((run) => [run.name, ' ', status(run)]),
              started: (_, index) => newest[index].runs.map(({ startedAtMicros }) => ago(startedAtMicros)),
            }),
          )
        : noRuns(),
    ];
  },
};

/**
 * @param {string} experiment
 * @param {number} limit
 */
async function search(experiment, limit) {
  const { runs, nextPageToken } = await call('Tracking/SearchRuns', { experiments: [experiment], limit });
  return { runs: list(runs), hasMore: Boolean(nextPageToken) };
}

const noRuns = () =>
  empty(
    'No runs yet. Set the MLflow tracking URI and run your script unchanged.',
    `export MLFLOW_TRACKING_URI=${location.origin}`,
  );

/** @param {any} run */
function status({ status }) {
  const text = word(status, 'RUN_STATUS_');
  return badge(text, text === 'finished' ? 'good' : text === 'failed' ? 'bad' : 'calm');
}

/** The last value of a metric. @param {any} run @param {string} name */
const value = (run, name) => measure(list(run.metrics).find(({ metric }) => metric === name)?.value ?? NaN);

/** The names of the metrics of some runs. @param {any[]} runs */
const metricsOf = (runs) => [...new Set(runs.flatMap(({ metrics }) => list(metrics).map(({ metric }) => metric)))].sort();

/** Which rows the metrics of training jobs describe, if any run is one. @param {any[]} runs */
const metricsNotes = (runs) =>
  [...new Set(runs.flatMap(({ tags }) => tags?.['covey.metrics'] ?? []))].map((note) => `training job metrics are ${note}`);

/** The names of the parameters of some runs. @param {any[]} runs */
const paramsOf = (runs) => [...new Set(runs.flatMap(({ params }) => Object.keys(params ?? {})))].sort();

/** @param {string} experiment */
async function all(experiment) {
  const { runs, hasMore } = await search(experiment, LISTED);
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/runs', 'Runs']]);
  if (!runs.length) return [head(experiment, 'No runs yet.', breadcrumbs), noRuns()];
  const toggle = (/** @type {string} */ id) => () => {
    if (!selected.delete(id)) selected.add(id);
    document.getElementById('compare')?.replaceWith(comparison(experiment, runs));
  };
  const columns = (/** @type {string[]} */ names, /** @type {(run: any, name: string) => string} */ shown) =>
    Object.fromEntries(names.slice(0, COLUMNS).map((name) => [`#${name}`, (/** @type {any} */ run) => shown(run, name)]));
  return [
    head(experiment, `${hasMore ? 'The newest ' : ''}${plural(runs.length, 'run')}.`, breadcrumbs),
    comparison(experiment, runs),
    card(
      'Runs',
      metricsNotes(runs)[0],
      table(runs, {
        '': ({ id, name }) =>
          h('input', { type: 'checkbox', 'aria-label': `Select ${name}`, checked: selected.has(id), onchange: toggle(id) }),
        run: ({ id, name }) => h('a', { href: at('runs', experiment, id) }, name),
        status,
        ...columns(metricsOf(runs), value),
        ...columns(paramsOf(runs), ({ params }, name) => params?.[name] ?? '–'),
        started: ({ startedAtMicros }) => ago(startedAtMicros),
        '#duration': ({ startedAtMicros, endedAtMicros }) =>
          endedAtMicros ? duration((number(endedAtMicros) - number(startedAtMicros)) / 1e6) : '–',
      }),
    ),
  ];
}

/**
 * A link that compares the selected runs, or the newest if none is selected.
 * @param {string} experiment
 * @param {any[]} runs
 */
function comparison(experiment, runs) {
  const chosen = runs.filter(({ id }) => selected.has(id)).slice(0, COMPARED);
  const compared = chosen.length ? chosen : runs.slice(0, COMPARED);
  const text = `Compare the ${chosen.length ? '' : 'newest '}${plural(compared.length, chosen.length ? 'selected run' : 'run')}`;
  return h('p', { id: 'compare' }, h('a.button', { href: at('runs', experiment, compared.map(({ id }) => id).join(',')) }, text));
}

/**
 * @param {string} experiment
 * @param {string[]} ids
 */
async function compare(experiment, ids) {
  const runs = await Promise.all(ids.map((run) => call('Tracking/GetRun', { run, experiment })));
  const [metrics, params] = [metricsOf(runs), paramsOf(runs)];
  const curves = await Promise.all(metrics.slice(0, DRAWN).map((metric) => Promise.all(runs.map((run) => curve(run, metric)))));
  const only = runs.length === 1 ? runs[0] : null;
  // Two runs may have the same name.
  const title = (/** @type {any} */ { id, name }) =>
    `#${name}${runs.filter((run) => run.name === name).length > 1 ? ` ${id.slice(0, 6)}` : ''}`;
  const matrix = (
    /** @type {string} */ kind,
    /** @type {string[]} */ names,
    /** @type {(run: any, name: string) => string} */ shown,
  ) =>
    table(names, {
      [kind]: (name) => (new Set(runs.map((run) => shown(run, name))).size > 1 ? h('b', name) : name),
      ...Object.fromEntries(runs.map((run) => [title(run), (name) => shown(run, name)])),
    });
  return [
    head(
      only?.name ?? `${plural(runs.length, 'run')} side by side`,
      only
        ? [status(only), ` by ${only.user || 'an unknown user'}, ${ago(only.startedAtMicros)}`]
        : 'Metrics and parameters that differ are in bold.',
      [
        ['#/runs', 'Runs'],
        [at('runs', experiment), experiment],
      ],
    ),
    pair(
      ...curves.map(
        (series, index) =>
          series.some(({ points }) => points.length > 1) && card(metrics[index], 'by step', lines(metrics[index], series)),
      ),
    ),
    card(
      'Metrics',
      ['last values', ...metricsNotes(runs)].join('; '),
      metrics.length ? matrix('metric', metrics, value) : quiet('None.'),
    ),
    card('Parameters', params.length ? matrix('parameter', params, ({ params }, name) => params?.[name] ?? '–') : quiet('None.')),
    card(
      'Runs',
      table(runs, {
        run: ({ name }) => name,
        status,
        by: ({ user }) => user || '–',
        started: ({ startedAtMicros }) => timestamp(startedAtMicros),
        id: ({ id }) => h('code', id),
      }),
    ),
  ];
}

/**
 * The history of a metric.
 * @param {any} run
 * @param {string} metric
 * @returns {Promise<import('./chart.js').Series>}
 */
async function curve({ id, name, experiment }, metric) {
  const { points } = await call('Tracking/GetMetricHistory', { run: id, experiment, metric, limit: POINTS });
  return { name, points: list(points).map(({ step, value }) => [number(step), number(value)]) };
}
