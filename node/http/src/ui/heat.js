// Drift heat map: one row per feature, one column per window. A stronger color means more drift.

import { list } from './api.js';
import { clock, scale, timeTicks } from './chart.js';
import { h, plot, s } from './dom.js';
import { inputName } from './names.js';
import { count, measure, minute, number, pValue, shortened } from './words.js';

const [ROW, GAP, AXIS] = [22, 2, 26];
/** The width of a letter. */
const LETTER = 6.7;
/** The maximum number of rows. */
export const FEATURES_MAX = 30;

/**
 * @typedef {object} HeatMap
 * @property {any[]} reports The drift reports, oldest first.
 * @property {any} chosen The report that the page explains.
 * @property {number} windowMicros The window length of reports that do not have one.
 * @property {(report: any, feature: string) => string} href The URL that a cell links to.
 */

/** The PSI of a score above chance; the raw PSI before cluster version 3. @param {any} score */
export const excess = ({ excessPsi, psi }) => Math.max(number(excessPsi ?? psi), 0);

/** @param {HeatMap} map */
export function heat(map) {
  // If several versions served in a window, use the chosen one, or else one that drifted, or else the newest.
  const windows = [...Map.groupBy(map.reports, (report) => number(report.windowStartMicros)).values()].map(
    (reports) => reports.find((report) => report === map.chosen) ?? reports.findLast(({ drifted }) => drifted) ?? reports.at(-1),
  );
  const features = byDrift(windows).slice(0, FEATURES_MAX);
  const title = `Drift of ${features.map(inputName).join(', ')}`;
  return plot(title, (width, at) => draw({ ...map, reports: windows }, features, width, at));
}

/** All features, by the number of windows in which they drifted and then by size. @param {any[]} windows @returns {string[]} */
function byDrift(windows) {
  const features = Map.groupBy(
    windows.flatMap(({ scores }) => list(scores)),
    ({ feature }) => feature,
  );
  const ranked = [...features].map(([feature, scores]) => ({
    feature,
    drifted: scores.filter(({ drifted }) => drifted).length,
    largest: Math.max(...scores.map(excess)),
  }));
  return ranked.sort((one, other) => other.drifted - one.drifted || other.largest - one.largest).map(({ feature }) => feature);
}

/**
 * @param {HeatMap} map
 * @param {string[]} features
 * @param {number} width
 * @param {import('./dom.js').Pointer | null} at
 */
function draw({ reports, chosen, windowMicros, href }, features, width, at) {
  const left = Math.min(230, width * 0.36, Math.max(...features.map((it) => inputName(it).length)) * LETTER + 24);
  const height = features.length * ROW;
  const start = (/** @type {any} */ report) => number(report.windowStartMicros) / 1e6;
  const end = (/** @type {any} */ report) => start(report) + (number(report.windowMicros) || windowMicros) / 1e6;
  const x = scale([start(reports[0]), Math.max(...reports.map(end))], [left, width]);
  const column = (/** @type {any} */ report) => ({
    x: x(start(report)),
    width: Math.max((x(end(report)) - x(start(report))) * 0.8, x(end(report)) - x(start(report)) - GAP, 1),
  });
  const pointed = at && reports.find((report) => at.x >= x(start(report)) && at.x < x(end(report)));
  const score = pointed && list(pointed.scores).find(({ feature }) => feature === features[Math.floor(at.y / ROW)]);
  const cell = (/** @type {any} */ report, /** @type {any} */ each) => {
    const box = { ...column(report), y: features.indexOf(each.feature) * ROW, height: ROW - GAP, rx: 2 };
    return s(
      'a',
      { href: href(report, each.feature), tabindex: -1 },
      s('rect.ground', box),
      s(each === score ? 'rect.heat.chosen' : 'rect.heat', {
        ...box,
        'fill-opacity': Math.sqrt(Math.min(excess(each), 1)).toFixed(3),
      }),
      each.drifted &&
        s('circle.drifted', { cx: box.x + box.width / 2, cy: box.y + box.height / 2, r: Math.min(2.2, box.width / 3) }),
    );
  };
  const shown = (/** @type {any} */ report) => list(report.scores).filter(({ feature }) => features.includes(feature));
  return [
    // The tables below provide the same links to keyboard and screen reader users.
    s(
      'svg',
      { width, height: height + AXIS, viewBox: `0 0 ${width} ${height + AXIS}`, 'aria-hidden': 'true' },
      features.map(inputName).map((feature, index) =>
        s('text.name', { x: 0, y: index * ROW + 15 }, s('title', feature), shortened(feature, (left - 8) / LETTER)),
      ),
      reports.map((report) => shown(report).map((each) => cell(report, each))),
      reports.includes(chosen) && s('rect.marker', { ...column(chosen), y: height + 1, height: 3, rx: 1.5 }),
      timeTicks(x.from, x.to, (width - left) / 80)
        .filter((tick) => x(tick) < width - 20)
        .map((tick) => s('text.middle', { x: Math.max(x(tick), left + 14), y: height + 20 }, clock(tick, x.to - x.from))),
    ),
    h('p.details', score ? details(pointed, score) : 'A dot marks a drifted feature. Click a cell to compare its distributions.'),
  ];
}

/**
 * @param {any} report
 * @param {any} score
 */
const details = ({ windowStartMicros, rows, version }, score) => [
  h('b', inputName(score.feature)),
  `, ${minute(windowStartMicros)}: `,
  score.masked
    ? 'restricted'
    : [
        score.excessPsi === undefined ? '' : `excess PSI ${measure(score.excessPsi)}, p-value ${pValue(score.pValue)}, `,
        `Jensen-Shannon ${measure(score.js)}, PSI ${measure(score.psi)}, ${count(rows)} rows of version ${version}`,
      ],
];
