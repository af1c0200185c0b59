// The result of a replay, and the approval that refers to one.

import { list, tryCall } from './api.js';
import { lines } from './chart.js';
import { h } from './dom.js';
import { card, facts, link, pair, prose, quiet, restricted, row, table, tall, viewLink } from './parts.js';
import { count, measure, minute, number, percent, plural, signed, timestamp } from './words.js';

/** The maximum number of listed decisions, and of listed segments. */
const [EXAMPLES_MAX, SEGMENTS_MAX] = [20, 10];

/** The cards of a replay that has succeeded. @param {string} id */
export async function replayResult(id) {
  const reply = await tryCall('Training/GetReplay', { id, limit: EXAMPLES_MAX });
  if (!reply) return card('Result', restricted());
  const { report } = reply;
  const [quality, segments, features] = [report.quality, report.segments, report.features].map(list);
  return [
    card(
      'Result',
      `${minute(report.firstMicros)} to ${minute(report.lastMicros)} UTC`,
      list(report.summary).map((/** @type {string} */ line) => h('p', prose(line))),
      list(report.warnings).map((/** @type {string} */ line) => h('p.details', prose(line))),
    ),
    card('Transitions', `values of ${report.decision}`, transitions(report)),
    features.length > 0 && card('Features that differ', 'known at the decision versus known now', differences(features)),
    sweep(list(report.sweep)),
    pair(
      quality.length > 0 && card('Quality', 'on mature labels, with 90% bounds', comparisons(quality)),
      segments.length > 0 && card('Segments', 'those that change most', segmentTable(segments.slice(0, SEGMENTS_MAX))),
    ),
    examples(reply),
  ];
}

/** The pending approval of a deployment. @param {any} deployment */
export const approval = ({ approval }) =>
  approval &&
  card(
    'Pending approval',
    'another user can now make this change',
    facts({ 'approved by': approval.by, replay: approval.replay ? link('jobs', approval.replay) : quiet('none') }),
  );

/** @param {any} report */
const transitions = ({ outcome, decisions, binary, label }) =>
  tall(
    table(list(outcome.transitions), {
      before: ({ before }) => before,
      after: ({ after, changed }) => (changed ? h('strong', after) : quiet(after)),
      '#decisions': (it) => count(it.decisions),
      '#share': (it) => percent(number(it.decisions) / number(decisions)),
      '#without a label': (it) => count(number(it.decisions) - number(it.labeled)),
      ...(binary && { [`#${label || 'positive'}`]: (/** @type {any} */ it) => count(it.positives) }),
    }),
  );

/** @param {any[]} features */
const differences = (features) =>
  table(features, {
    feature: ({ feature }) => h('code', feature),
    '#decisions': ({ decisions }) => count(decisions),
    '#changed': ({ changed }) => count(changed),
    views: ({ views }) => row(list(views).map(viewLink)),
    sources: ({ sources }) => row(list(sources).map((/** @type {string} */ name) => link('sources', name))),
    'period (UTC)': ({ firstMicros, lastMicros }) => `${minute(firstMicros)} to ${minute(lastMicros)}`,
  });

/** @param {any[]} outcomes */
function sweep(outcomes) {
  const sorted = [...outcomes].sort((a, b) => number(a.threshold) - number(b.threshold));
  const chart = (/** @type {string} */ name, /** @type {(outcome: any) => any} */ value) => {
    const points = sorted.map((it) => [number(it.threshold), number(value(it))]);
    return card(name, 'by threshold', lines(`${name} by threshold`, [{ name: name.toLowerCase(), points }]));
  };
  return (
    sorted.length > 1 &&
    pair(
      chart('Changed decisions', (it) => it.changed),
      sorted[0].cost && chart('Cost', (it) => it.cost.after),
    )
  );
}

/** @param {any[]} quality */
const comparisons = (quality) =>
  table(quality, {
    metric: ({ metric }) => metric,
    '#before': ({ before }) => measure(number(before)),
    '#after': ({ after }) => measure(number(after)),
    '#change': ({ lower, upper }) => `${signed(number(lower))} to ${signed(number(upper))}`,
    '#labels': ({ labels }) => count(labels),
  });

/** @param {any[]} segments */
const segmentTable = (segments) =>
  table(segments, {
    column: ({ column }) => h('code', column),
    value: ({ value }) => value ?? '',
    '#changed': ({ changed }) => count(changed),
    '#share': ({ changed, decisions }) => percent(number(changed) / number(decisions)),
  });

/** @param {any} reply */
function examples({ rows, totalRows, masked }) {
  const columns = list(rows?.columns);
  const shown = list(columns[0]?.values);
  const cells = columns.map((/** @type {any} */ { name, values }) => [
    name,
    (/** @type {any} */ _, /** @type {number} */ index) => (list(masked).includes(name) ? quiet('masked') : cell(values[index])),
  ]);
  const about = `${count(shown.length)} of ${plural(number(totalRows), 'decision')}`;
  return shown.length > 0 && card('Examples', about, table(shown, Object.fromEntries(cells)));
}

/** Formats a `Value` of the API. @param {Record<string, any>} value */
function cell(value) {
  const [kind, content] = Object.entries(value)[0] ?? [];
  if (kind === undefined) return '–';
  if (kind === 'timestampMicros') return timestamp(content);
  if (kind === 'float64Value' || kind === 'float32Value') return measure(content);
  return kind.endsWith('List') ? list(content.values).join(', ') : String(content);
}
