// Drift heat map: one row per feature, one column per window. A stronger color means more drift.

import { list } from './api.js';
import { clock, scale, timeTicks } from './chart.js';
import { h, plot, s } from './dom.js';
import { count, measure, number, timestamp } from './words.js';

/** The Jensen-Shannon distance at which the color saturates. The maximum distance is 0.83. */
const FULL = 0.5;
const [ROW, GAP, AXIS] = [22, 2, 20];
/** The width of a letter. */
const LETTER = 6.7;

/**
 * @param {any[]} reports The windows as the API lists them.
 * @param {number} micros How long a window is.
 */
export function heat(reports, micros) {
  // If several versions served in a window, use the newest.
  const windows = [...new Map(reports.map((report) => [report.windowStartMicros, report])).values()];
  const features = byDrift(windows);
  return plot(`Drift of ${features.join(', ')}`, (width, at) => draw({ windows, features, span: micros / 1e6 }, width, at));
}

/** All features, those that have drifted most first. @param {any[]} windows @returns {string[]} */
function byDrift(windows) {
  const most = new Map();
  for (const { feature, js } of windows.flatMap(({ scores }) => list(scores)))
    most.set(feature, Math.max(most.get(feature) ?? 0, number(js)));
  return [...most].sort(([, one], [, other]) => other - one).map(([feature]) => feature);
}

/**
 * @param {{windows: any[], features: string[], span: number}} map
 * @param {number} width
 * @param {import('./dom.js').Pointer | null} at
 */
function draw({ windows, features, span }, width, at) {
  const left = Math.min(230, width * 0.36);
  const height = features.length * ROW;
  const starts = windows.map(({ windowStartMicros }) => number(windowStartMicros) / 1e6);
  const x = scale([Math.min(...starts), Math.max(...starts) + span], [left, width]);
  const pointed = at && windows.find((_, index) => at.x >= x(starts[index]) && at.x < x(starts[index] + span));
  const chosen = pointed && list(pointed.scores).find(({ feature }) => feature === features[Math.floor(at.y / ROW)]);
  const cell = (/** @type {any} */ score, /** @type {number} */ start) => {
    const box = {
      x: x(start),
      y: features.indexOf(score.feature) * ROW,
      width: Math.max(x(start + span) - x(start) - GAP, 1),
      height: ROW - GAP,
      rx: 2,
    };
    return [
      s('rect.ground', box),
      s(score === chosen ? 'rect.heat.chosen' : 'rect.heat', {
        ...box,
        'fill-opacity': Math.min(number(score.js) / FULL, 1).toFixed(3),
      }),
      score.drifted &&
        s('circle.drifted', { cx: box.x + box.width / 2, cy: box.y + box.height / 2, r: Math.min(2.2, box.width / 3) }),
    ];
  };
  return [
    s(
      'svg',
      { width, height: height + AXIS, viewBox: `0 0 ${width} ${height + AXIS}`, 'aria-hidden': 'true' },
      features.map((feature, index) =>
        s('text.name', { x: 0, y: index * ROW + 15 }, s('title', feature), shortened(feature, (left - 8) / LETTER)),
      ),
      windows.map(({ scores }, index) => list(scores).map((score) => cell(score, starts[index]))),
      timeTicks(x.from, x.to, (width - left) / 80)
        .filter((tick) => x(tick) < width - 20)
        .map((tick) => s('text.middle', { x: Math.max(x(tick), left + 14), y: height + 15 }, clock(tick, x.to - x.from))),
    ),
    h('p.details', chosen ? details(pointed, chosen) : 'A dot marks a drifted feature. Hover over a cell for details.'),
  ];
}

/**
 * @param {any} report
 * @param {any} score
 */
const details = ({ windowStartMicros, rows, version }, { feature, js, psi, masked }) => [
  h('b', feature),
  `, ${timestamp(windowStartMicros).slice(0, 16)}: `,
  masked ? 'restricted' : `Jensen-Shannon ${measure(js)}, PSI ${measure(psi)}, ${count(rows)} rows of version ${version}`,
];

/**
 * Truncates a name from the left, because its end is more distinctive.
 * @param {string} text
 * @param {number} letters
 */
const shortened = (text, letters) => (text.length <= letters ? text : `…${text.slice(text.length - Math.floor(letters) + 1)}`);
