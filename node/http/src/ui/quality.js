// Live model quality: one line per version, with confidence intervals.

import { ApiError, call, list, token } from './api.js';
import { lines } from './chart.js';
import { choice } from './controls.js';
import { h, show } from './dom.js';
import { estimateCard } from './estimates.js';
import { segmentName } from './names.js';
import { badge, card, empty, errorNote, prose, quiet, table, versionLink, wrapped } from './parts.js';
import { update } from './route.js';
import { count, measure, minute, number } from './words.js';

/** The maximum number of versions drawn, which is the number of colors. */
const VERSIONS_MAX = 8;

/** Estimates reread the current day after every prediction, so they pause for this many times as long as they took. */
const ESTIMATE_PAUSE = 10;

/** @typedef {import('./dom.js').Child} Child */

/**
 * For each card: the last request with its user, its newest result, and when to repeat it.
 * @type {Map<string, {key: string, reply: any, due: number, render: () => Child}>}
 */
const latest = new Map();

/**
 * The measured and estimated quality of the newest windows in a time range.
 * @param {any} spec The deployment.
 * @param {{fromMicros?: string, untilMicros?: string}} range
 * @param {URLSearchParams} query
 */
export function quality(spec, range, query) {
  const loading = () => card('Quality', h('p.quiet', { 'aria-busy': 'true' }, 'Loading…'));
  return [
    deferred('quality', spec.name, range, 0, (reply) => (reply ? qualityCard(spec, reply, query) : loading())),
    spec.logPredictions &&
      deferred('estimates', spec.name, { ...range, estimate: true }, ESTIMATE_PAUSE, (reply) => reply && estimateCard(reply, query)),
  ];
}

/**
 * The server may have to read the prediction log, so the page does not wait: a card shows the previous result until the next one arrives.
 * @param {string} name
 * @param {string} deployment
 * @param {object} selection The fields of the quality query.
 * @param {number} pause The minimum time between requests, as a multiple of their duration.
 * @param {(reply: any) => Child} render Takes the response, its error, or null before the first.
 */
function deferred(name, deployment, selection, pause, render) {
  const request = { deployment, quality: { ...selection, paginate: true } };
  const [key, known] = [JSON.stringify([request, token.get()]), latest.get(name)];
  const state = known?.key === key ? known : { key, reply: null, due: 0, render: () => render(null) };
  latest.set(name, state);
  state.render = () => render(state.reply);
  const [id, started] = [`${name}-${deployment}`, performance.now()];
  const finish = (/** @type {any} */ reply) => {
    Object.assign(state, { reply, due: performance.now() + pause * (performance.now() - started) });
    const element = state === latest.get(name) && document.getElementById(id);
    if (element) show(element, state.render());
  };
  if (started >= state.due) {
    state.due = Infinity;
    call('Monitoring/GetPerformance', request).then(finish, finish);
  }
  return h('div', { id }, state.render());
}

/**
 * A window's summaries by segment, in the notation of drift segments. The empty name stands for all rows.
 * @param {any} window
 * @returns {Map<string, any>}
 */
const summaries = ({ quality, breakdowns }) =>
  new Map([
    ['', quality],
    ...list(breakdowns).flatMap(({ column, segments }) =>
      list(segments).map(
        ({ value, other, quality }) =>
          /** @type {[string, any]} */ ([`${column}=${other ? '(other)' : (value ?? '(missing)')}`, quality]),
      ),
    ),
  ]);

/** @param {Iterable<string>} names @returns {[string, string][]} */
const options = (names) => [...new Set(names)].map((name) => [name, segmentName(name) || 'all rows']);

/**
 * @param {any} spec The deployment.
 * @param {any} reply The response, or its error.
 * @param {URLSearchParams} query
 */
function qualityCard(spec, reply, query) {
  if (reply instanceof ApiError) return card('Quality', errorNote(reply.message));
  const windows = list(reply.windows).map((window) => ({ ...window, summaries: summaries(window) }));
  if (!windows.length) {
    const absent = spec.logPredictions
      ? empty('No labels yet. Push labels to see live quality.', `covey label push ${spec.name} --file outcomes.csv`)
      : empty('Live quality requires prediction logging.', `covey deploy ${spec.name} --log-predictions`);
    return card('Quality', absent);
  }
  const metrics = options(windows.toReversed().flatMap(({ quality }) => list(quality?.metrics).map(({ name }) => name)));
  const segments = options(windows.flatMap(({ summaries }) => [...summaries.keys()]).sort());
  const [metric, segment] = [query.get('metric') ?? metrics[0]?.[0] ?? '', query.get('segment') ?? ''];
  const rows = windows.flatMap((window) => {
    const summary = window.summaries.get(segment);
    return summary ? [{ ...window, ...summary, result: list(summary.metrics).find(({ name }) => name === metric) }] : [];
  });
  const versions = [...Map.groupBy(rows, ({ model, version }) => `${model}@${version}`).values()];
  const recent = versions.sort((one, other) => rows.indexOf(one.at(-1)) - rows.indexOf(other.at(-1))).slice(-VERSIONS_MAX);
  const hidden = new Set(
    windows.flatMap(({ breakdowns }) => list(breakdowns).flatMap(({ masked, column }) => (masked ? [column] : []))),
  );
  const notes = [
    rows.some(({ mature }) => !mature) &&
      'Immature windows have hollow points. Their labels are incomplete, and rollouts and alerts ignore them.',
    versions.length > recent.length && `The newest ${VERSIONS_MAX} of ${versions.length} versions are shown.`,
    reply.nextUntilMicros && `Windows before ${minute(reply.nextUntilMicros)} are not loaded.`,
    hidden.size > 0 && `Segments of ${[...hidden].map(segmentName).join(', ')} are restricted.`,
  ].filter(Boolean);
  return card(
    'Quality',
    'of labeled predictions by event time, with 95% confidence intervals',
    h(
      'div.tools',
      choice('Metric', metrics, metric, (metric) => update({ metric })),
      (segments.length > 1 || segment) && choice('Segment', segments, segment, (segment) => update({ segment })),
    ),
    rows.length ? [chart(metric, recent), newest(metric, recent)] : h('p.quiet', 'No labels in this segment.'),
    notes.length > 0 && h('p.details', notes.join(' ')),
  );
}

/**
 * @param {string} metric
 * @param {any[][]} versions The windows of each version, oldest first.
 */
function chart(metric, versions) {
  const all = versions.flat();
  const start = (/** @type {any} */ window) => number(window.windowStartMicros) / 1e6;
  const length = Math.max(...all.map((window) => number(window.windowEndMicros) / 1e6 - start(window)));
  const isOneModel = all.every(({ model }) => model === all[0].model);
  const series = versions.map((windows) => ({
    name: isOneModel ? `version ${windows[0].version}` : `${windows[0].model}@${windows[0].version}`,
    points: windows.map((window) => [
      start(window),
      ...['value', 'lower', 'upper'].map((name) => number(window.result?.[name] ?? NaN)),
    ]),
  }));
  const immature = Math.min(...all.filter(({ mature }) => !mature).map(start));
  const provisional = { from: immature - length / 2, name: 'immature' };
  return lines(`${metric} by version`, series, { time: true, gap: length * 1.5, provisional });
}

/**
 * The newest window of each version.
 * @param {string} metric
 * @param {any[][]} versions
 */
const newest = (metric, versions) =>
  table(versions.map((windows) => windows.at(-1)).reverse(), {
    version: ({ model, version }) => versionLink('models', model, version),
    'newest window': ({ windowStartMicros, mature }) => [minute(windowStartMicros), ' ', !mature && badge('immature')],
    [`#${metric}`]: ({ result }) => (result?.reason ? wrapped(quiet(prose(result.reason))) : measure(result?.value ?? NaN)),
    '#95% interval': ({ result }) =>
      result?.value === undefined ? '–' : `${measure(result.lower ?? NaN)} to ${measure(result.upper ?? NaN)}`,
    '#labels': ({ labels, defaultedLabels, invalidLabels }) => [
      count(labels),
      defaultedLabels && quiet(`, ${count(defaultedLabels)} by default`),
      invalidLabels && quiet(`, ${count(invalidLabels)} invalid`),
    ],
    '#predictions': ({ predictions }) => count(predictions),
    '#days': ({ days }) => (days ? count(days) : '–'),
    '#entities': ({ entities }) => (entities ? count(entities) : '–'),
  });
