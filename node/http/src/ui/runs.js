// Experiments and their runs: search, sorting and comparison.

import { ApiError, call, list, settled, tryCall } from './api.js';
import { artifacts } from './artifacts.js';
import { lines } from './chart.js';
import { picked, picker } from './controls.js';
import { h } from './dom.js';
import { metricHistory } from './history.js';
import { badge, card, empty, errorNote, head, link, pair, quiet, table, time } from './parts.js';
import { at, here, update } from './route.js';
import { ago, duration, measure, number, plural, timestamp, word } from './words.js';

/** The number of runs on a page, and the most that can be compared, which is the number of colors. */
const [LISTED, COMPARED] = [100, 8];
/** The default number of metric columns, parameter columns and charts. */
const [COLUMNS, DRAWN] = [3, 6];
/** The names by which the built-in columns are sorted. */
const ATTRIBUTES = new Map([
  ['run', 'run_name'],
  ['status', 'status'],
  ['started', 'start_time'],
]);
/** The server's order if none is requested. */
const DEFAULT_SORT = 'start_time DESC';

/** The IDs of the selected runs. @type {Set<string>} */
const selected = new Set();

/** @type {import('./parts.js').Section} */
export const runs = {
  name: 'Runs',
  key: '7',
  every: 15,
  skipsNames: true,
  async show([experiment, ids], query) {
    if (ids) return compare(experiment, ids.split(',').slice(0, COMPARED), query);
    if (experiment) return all(experiment, query);
    const experiments = list((await call('Tracking/ListExperiments')).experiments);
    // A role may describe an experiment without reading its runs.
    const newest = await Promise.all(experiments.map(({ name }) => tryCall('Tracking/SearchRuns', { experiments: [name], limit: 1 })));
    const runsAt = (/** @type {number} */ index) => list(newest[index]?.runs);
    return [
      head('Runs', 'Experiment runs with their parameters and metrics, including runs from MLflow clients.'),
      newest.some((reply) => !reply || list(reply.runs).length)
        ? card(
            'Experiments',
            table(experiments, {
              experiment: ({ name }) => link('runs', name),
              'newest run': (_, index) => (newest[index] ? runsAt(index).map((run) => [run.name, ' ', status(run)]) : quiet('hidden')),
              started: (_, index) => runsAt(index).map(({ startedAtMicros }) => ago(startedAtMicros)),
            }),
          )
        : noRuns(),
    ];
  },
};

/**
 * @param {string} experiment
 * @param {object} request
 */
async function search(experiment, request) {
  const { runs, nextPageToken } = await call('Tracking/SearchRuns', { experiments: [experiment], ...request });
  return { runs: list(runs), nextPageToken };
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

/**
 * @param {string} experiment
 * @param {URLSearchParams} query
 */
async function all(experiment, query) {
  const [filter, sort, pageToken] = ['filter', 'sort', 'page'].map((name) => query.get(name) ?? '');
  const found = await settled(search(experiment, { filter, orderBy: sort ? [sort] : [], pageToken, limit: LISTED }));
  if (found instanceof ApiError && found.code !== 'invalid_argument') throw found;
  const { runs, nextPageToken } = found instanceof ApiError ? { runs: [], nextPageToken: '' } : found;
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/runs', 'Runs']]);
  if (!runs.length && !filter && !sort && !pageToken) return [head(experiment, 'No runs yet.', breadcrumbs), noRuns()];
  const [metrics, params] = [metricsOf(runs).map((name) => `metrics.${name}`), paramsOf(runs).map((name) => `params.${name}`)];
  const tags = [...new Set(runs.flatMap(({ tags }) => Object.keys(tags ?? {})))].sort().map((name) => `tags.${name}`);
  const columns = picked(query, 'column', [...metrics.slice(0, COLUMNS), ...params.slice(0, COLUMNS)]);
  const amount = `${plural(runs.length, filter ? 'matching run' : 'run')}${nextPageToken || pageToken ? ' on this page' : ''}.`;
  return [
    head(experiment, found instanceof ApiError ? 'The search is invalid.' : amount, breadcrumbs),
    searchForm(filter),
    found instanceof ApiError
      ? [errorNote(found.message), h('p', h('a', { href: at('runs', experiment) }, 'Reset the search'))]
      : runs.length
        ? card(
            'Runs',
            metricsNotes(runs)[0],
            picker('Columns', 'column', [...metrics, ...params, ...tags], columns),
            runTable(experiment, runs, columns, sort || DEFAULT_SORT),
            h(
              'div.tools.actions',
              comparison(experiment, runs),
              pageToken && h('a', { href: here({ page: null }) }, 'First page'),
              nextPageToken && h('a', { href: here({ page: nextPageToken }) }, 'Next page'),
            ),
          )
        : empty('No runs match this filter.'),
  ];
}

/** @param {string} filter */
function searchForm(filter) {
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const typed = new FormData(/** @type {HTMLFormElement} */ (event.target)).get('filter');
    update({ filter: String(typed).trim(), page: null });
  };
  const placeholder = "metrics.auc > 0.9 AND params.depth = '6'";
  return h(
    'form.tools.search',
    { role: 'search', onsubmit },
    h('input', {
      type: 'search',
      name: 'filter',
      value: filter,
      placeholder,
      'aria-label': 'MLflow filter',
      spellcheck: 'false',
    }),
    h('button', 'Search'),
  );
}

/** The kind and key of a column such as `metrics.auc`. @param {string} column */
const columnParts = (column) => column.split(/\.(.*)/s, 2);

/**
 * @param {string} experiment
 * @param {any[]} runs
 * @param {string[]} columns
 * @param {string} sort
 */
function runTable(experiment, runs, columns, sort) {
  const toggle = (/** @type {string} */ id) => () => {
    if (!selected.delete(id)) selected.add(id);
    document.getElementById('compare')?.replaceWith(comparison(experiment, runs));
  };
  const cells = columns.map((column) => {
    const [kind, key] = columnParts(column);
    const text = (/** @type {any} */ run) => (Object.hasOwn(run[kind] ?? {}, key) ? run[kind][key] : '–');
    return kind === 'metrics' ? [`#${column}`, (/** @type {any} */ run) => value(run, key)] : [column, text];
  });
  return table(
    runs,
    {
      '': ({ id, name }) =>
        h('input', { type: 'checkbox', 'aria-label': `Select ${name}`, checked: selected.has(id), onchange: toggle(id) }),
      run: ({ id, name }) => h('a', { href: at('runs', experiment, id) }, name),
      status,
      ...Object.fromEntries(cells),
      started: ({ startedAtMicros }) => time(startedAtMicros),
      '#duration': ({ startedAtMicros, endedAtMicros }) =>
        endedAtMicros ? duration((number(endedAtMicros) - number(startedAtMicros)) / 1e6) : '–',
    },
    (column) => sortHeading(column, sort),
  );
}

/**
 * A column heading that sorts by its column, or reverses the order.
 * @param {string} column
 * @param {string} sort The current order.
 * @returns {{label: import('./dom.js').Child, sort?: 'ascending' | 'descending'}}
 */
function sortHeading(column, sort) {
  const [kind, key] = columnParts(column);
  const quote = /^\w+$/.test(key) ? '' : key.includes('`') ? '"' : '`';
  const name = key ? `${kind}.${quote}${key}${quote}` : ATTRIBUTES.get(column);
  if (!name) return { label: column };
  const order = sort === `${name} DESC` ? 'descending' : sort === `${name} ASC` ? 'ascending' : undefined;
  const href = here({ sort: `${name} ${order === 'descending' ? 'ASC' : 'DESC'}`, page: null });
  return { label: h('a', { href, title: `Sort by ${column}` }, key ? [h('small', kind), key] : column), sort: order };
}

/**
 * A link that compares the selected runs, or the first ones if none is selected.
 * @param {string} experiment
 * @param {any[]} runs
 */
function comparison(experiment, runs) {
  const chosen = runs.filter(({ id }) => selected.has(id)).slice(0, COMPARED);
  const compared = chosen.length ? chosen : runs.slice(0, COMPARED);
  const text = `Compare the ${chosen.length ? '' : 'first '}${plural(compared.length, chosen.length ? 'selected run' : 'run')}`;
  return h('a.button', { id: 'compare', href: at('runs', experiment, compared.map(({ id }) => id).join(',')) }, text);
}

/**
 * @param {string} experiment
 * @param {string[]} ids
 * @param {URLSearchParams} query
 */
async function compare(experiment, ids, query) {
  const runs = await Promise.all(ids.map((run) => call('Tracking/GetRun', { run, experiment })));
  const [metrics, params] = [metricsOf(runs), paramsOf(runs)];
  const drawn = picked(query, 'chart', metrics.slice(0, DRAWN));
  const only = runs.length === 1 ? runs[0] : null;
  const [charts, files] = await Promise.all([
    Promise.all(drawn.map((metric) => chart(runs, metric))),
    only && artifacts(only, query.get('directory') ?? ''),
  ]);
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
      only?.name ?? `Comparison of ${plural(runs.length, 'run')}`,
      only
        ? [status(only), ` by ${only.user || 'an unknown user'}, ${ago(only.startedAtMicros)}`]
        : 'Metrics and parameters that differ are in bold.',
      [
        ['#/runs', 'Runs'],
        [at('runs', experiment), experiment],
      ],
    ),
    metrics.length > DRAWN && picker('Charts', 'chart', metrics, drawn),
    pair(...charts),
    card(
      'Metrics',
      ['last values', ...metricsNotes(runs)].join('; '),
      metrics.length ? matrix('metric', metrics, value) : quiet('None.'),
    ),
    card('Parameters', params.length ? matrix('parameter', params, ({ params }, name) => params?.[name] ?? '–') : quiet('None.')),
    files,
    card(
      'Runs',
      table(runs, {
        run: ({ id, name }) => h('a', { href: at('runs', experiment, id) }, name),
        status,
        by: ({ user }) => user || '–',
        started: ({ startedAtMicros }) => timestamp(startedAtMicros),
        id: ({ id }) => h('code', id),
      }),
    ),
  ];
}

/**
 * The history of a metric in each run, if any has more than one point.
 * @param {any[]} runs
 * @param {string} metric
 */
async function chart(runs, metric) {
  const histories = await Promise.all(runs.map((run) => metricHistory(run, metric)));
  const series = histories.map(({ points }, index) => ({ name: runs[index].name, points }));
  const note = histories.every(({ isComplete }) => isComplete) ? 'by step' : 'by step; more points are loading';
  return series.some(({ points }) => points.length > 1) && card(metric, note, lines(metric, series));
}
