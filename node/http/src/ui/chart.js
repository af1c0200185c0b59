// Responsive SVG charts.

import { h, plot, s } from './dom.js';
import { measure, timestamp } from './words.js';

/** An x and y value, and optionally the confidence bounds of y. @typedef {number[]} Point */
/** A data series. Its index determines the default color. */
/** @typedef {{name: string, points: Point[], color?: number}} Series */
/**
 * @typedef {object} Options
 * @property {boolean} [time] Whether x is a time, in seconds since 1970.
 * @property {(value: number) => string} [label] Formats values.
 * @property {number} [floor] A value that the axis includes, such as 0.
 * @property {number} [gap] The distance along x above which two points are not connected.
 * @property {{from: number, name: string}} [provisional] The x from which values may still change, and the label of that range.
 */

const [HEIGHT, TOP, RIGHT, BOTTOM] = [190, 8, 10, 22];
/** The width of a digit. */
export const DIGIT = 6.6;

/**
 * Lines over time or steps. The legend shows the values at the pointer, or the last ones.
 * @param {string} title
 * @param {Series[]} series
 * @param {Options} options
 */
export function lines(title, series, options = {}) {
  const isMeasured = (/** @type {Point} */ point) => Number.isFinite(point[0]) && Number.isFinite(point[1]);
  const measured = series.map((line, index) => ({ color: index % 8, ...line, points: line.points.filter(isMeasured) }));
  return plot(title, (width, at) => draw(measured, options, width, at));
}

/**
 * @param {Series[]} series
 * @param {Options} options
 * @param {number} width
 * @param {import('./dom.js').Pointer | null} pointer
 */
function draw(series, { time, label = measure, floor, gap = Infinity, provisional }, width, pointer) {
  const all = series.flatMap(({ points }) => points);
  if (!all.length) return h('p.quiet', 'No data yet.');
  const xs = all.map(([x]) => x);
  const [low, high] = extent([...all.flatMap((point) => point.slice(1)), floor ?? NaN]);
  const ticks = steps(low === high && low ? low - Math.abs(low) / 10 : low, high, 4);
  const left = 12 + DIGIT * Math.max(...ticks.map((tick) => label(tick).length));
  const x = scale(extent(xs), [left, width - RIGHT]);
  const y = scale([ticks[0], ticks[ticks.length - 1]], [HEIGHT - BOTTOM, TOP]);
  const chosen = pointer && nearest(xs, x, pointer.x);
  const tickLabel = (/** @type {number} */ value) => (time ? clock(value, x.to - x.from) : measure(value));
  // Where lines have gaps, a series has no value between its points.
  const marked = series.map(({ points }) =>
    points.findLast(([at]) => chosen === null || (at <= chosen && (at === chosen || gap === Infinity))),
  );
  const value = (/** @type {Point | undefined} */ point) => [
    h('b', point ? label(point[1]) : '–'),
    point && hasBounds(point) && h('small', `${label(point[2])} to ${label(point[3])}`),
  ];
  const shade = provisional && provisional.from <= x.to ? Math.max(x(provisional.from), left) : null;
  return [
    h(
      'ul.legend',
      series.map(({ name, color }, index) => h(`li.c${color}`, name, value(marked[index]))),
      chosen !== null && h('li.at', time ? timestamp(chosen * 1e6) : measure(chosen)),
    ),
    s(
      'svg',
      { width, height: HEIGHT, viewBox: `0 0 ${width} ${HEIGHT}`, 'aria-hidden': 'true' },
      shade !== null && [
        s('rect.provisional', { x: shade, y: TOP, width: width - shade, height: HEIGHT - BOTTOM - TOP }),
        s('text.end', { x: width - 4, y: TOP + 13 }, provisional?.name),
      ],
      valueAxis(ticks, y, [left, width - RIGHT], label),
      axis(x, time, xs.every(Number.isInteger), width).map((tick) =>
        s('text.middle', { x: Math.min(x(tick), width - 28), y: HEIGHT - 5 }, tickLabel(tick)),
      ),
      chosen !== null && s('line.rule', { x1: x(chosen), x2: x(chosen), y1: TOP, y2: HEIGHT - BOTTOM }),
      // The area below a line is meaningful only if the axis starts at 0.
      floor === 0 &&
        series.length === 1 &&
        s('polygon.area.c0', { points: coordinates([[x.from, 0], ...series[0].points, [x.to, 0]], x, y) }),
      series.map(({ points, color }) =>
        s(
          `g.series.c${color}`,
          connected(points, gap).map((run) => line(run, x, y)),
          points.filter(([at]) => at >= (provisional?.from ?? Infinity)).map((point) => dot('circle.hollow', point, x, y)),
        ),
      ),
      marked.map(
        (point, index) =>
          point && !(point[0] >= (provisional?.from ?? Infinity)) && dot(`circle.dot.c${series[index].color}`, point, x, y),
      ),
    ),
  ];
}

/**
 * Grid lines with their labels.
 * @param {number[]} ticks
 * @param {Scale} y
 * @param {[number, number]} range
 * @param {(value: number) => string} label
 */
export const valueAxis = (ticks, y, [left, right], label) =>
  ticks.map((tick) => [
    s('line.grid', { x1: left, x2: right, y1: y(tick), y2: y(tick) }),
    s('text.end', { x: left - 8, y: y(tick) + 4 }, label(tick)),
  ]);

/** @param {Point} point */
const hasBounds = (point) => Number.isFinite(point[2]) && Number.isFinite(point[3]);

/** @type {(points: Point[], x: Scale, y: Scale) => string} */
const coordinates = (points, x, y) => points.map((point) => `${x(point[0]).toFixed(1)},${y(point[1]).toFixed(1)}`).join(' ');

/** @type {(kind: string, point: Point, x: Scale, y: Scale) => Element} */
const dot = (kind, point, x, y) => s(kind, { cx: x(point[0]), cy: y(point[1]), r: 3 });

/**
 * A line with its confidence band. A single point gets an error bar.
 * @param {Point[]} points
 * @param {Scale} x
 * @param {Scale} y
 */
function line(points, x, y) {
  const bounded = points.filter(hasBounds);
  const outline = [...bounded.map(([at, , lower]) => [at, lower]), ...bounded.map(([at, , , upper]) => [at, upper]).reverse()];
  return [
    bounded.length > 0 && s(bounded.length > 1 ? 'polygon.band' : 'polyline.whisker', { points: coordinates(outline, x, y) }),
    points.length > 1 ? s('polyline.line', { points: coordinates(points, x, y) }) : dot('circle.dot', points[0], x, y),
  ];
}

/**
 * Splits points where they are more than `gap` apart.
 * @param {Point[]} points
 * @param {number} gap
 */
function connected(points, gap) {
  /** @type {Point[][]} */
  const runs = [];
  points.forEach((point, index) => {
    if (!index || point[0] - points[index - 1][0] > gap) runs.push([]);
    runs[runs.length - 1].push(point);
  });
  return runs;
}

/**
 * The smallest and largest finite value.
 * @param {number[]} values
 * @returns {[number, number]}
 */
export const extent = (values) =>
  values
    .filter(Number.isFinite)
    .reduce(([low, high], value) => [Math.min(low, value), Math.max(high, value)], [Infinity, -Infinity]);

/**
 * Tick positions on the x-axis.
 * @param {Scale} x
 * @param {boolean | undefined} isTime
 * @param {boolean} isInteger
 * @param {number} width
 */
function axis(x, isTime, isInteger, width) {
  const ticks = isTime ? timeTicks(x.from, x.to, width / 100) : steps(x.from, x.to, width / 90);
  return ticks.filter((tick) => tick >= x.from && tick <= x.to && (isTime || !isInteger || Number.isInteger(tick)));
}

/** @typedef {((value: number) => number) & {from: number, to: number}} Scale */

/**
 * Maps values to pixel coordinates.
 * @param {[number, number]} domain
 * @param {[number, number]} range
 * @returns {Scale}
 */
export function scale([from, to], [start, end]) {
  const fraction = (/** @type {number} */ value) => (to === from ? 0.5 : (value - from) / (to - from));
  return Object.assign((/** @type {number} */ value) => start + fraction(value) * (end - start), { from, to });
}

/**
 * The value nearest to a pixel coordinate.
 * @param {number[]} values
 * @param {Scale} x
 * @param {number} pixel
 */
const nearest = (values, x, pixel) =>
  values.reduce((best, value) => (Math.abs(x(value) - pixel) < Math.abs(x(best) - pixel) ? value : best));

/**
 * About `wanted` round tick values that cover a range.
 * @param {number} low
 * @param {number} high
 * @param {number} wanted
 */
export function steps(low, high, wanted) {
  const rough = (high - low || Math.abs(high) || 1) / Math.max(wanted, 1);
  const unit = 10 ** Math.floor(Math.log10(rough));
  const step = unit * ([1, 2, 5].find((factor) => factor * unit >= rough * 0.999) ?? 10);
  const first = Math.floor(low / step + 1e-9);
  const last = Math.max(Math.ceil(high / step - 1e-9), first + 1);
  return Array.from({ length: last - first + 1 }, (_, index) => Number(((first + index) * step).toPrecision(12)));
}

const [MINUTE, HOUR, DAY] = [60, 3600, 86_400];
/** Tick intervals of a time axis: `SPANS` in seconds, `MONTHS` in months. */
const SPANS = [5, 10, 30, MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR, DAY, 2 * DAY, 7 * DAY, 14 * DAY];
const [MONTH, MONTHS] = [30 * DAY, [1, 3, 6, 12, 60]];

/**
 * About `wanted` round timestamps within a range.
 * @param {number} from
 * @param {number} to
 * @param {number} wanted
 */
export function timeTicks(from, to, wanted) {
  const few = (/** @type {number} */ span) => (to - from) / span <= wanted;
  const span = SPANS.find(few);
  if (span)
    return Array.from(
      { length: Math.floor(to / span) - Math.ceil(from / span) + 1 },
      (_, index) => (Math.ceil(from / span) + index) * span,
    );
  const step = MONTHS.find((months) => few(months * MONTH)) ?? 120;
  const first = new Date(from * 1e3);
  const month = (/** @type {number} */ index) =>
    Date.UTC(first.getUTCFullYear(), Math.ceil((first.getUTCMonth() + 1) / step) * step + index * step) / 1e3;
  return Array.from({ length: Math.ceil((to - from) / (step * MONTH)) + 1 }, (_, index) => month(index)).filter(
    (timestamp) => timestamp <= to,
  );
}

/**
 * Formats a UTC tick label for an axis of `span` seconds.
 * @param {number} seconds
 * @param {number} span
 */
export function clock(seconds, span) {
  const date = new Date(seconds * 1e3);
  if (span > 300 * DAY) return date.toISOString().slice(0, 7);
  if (span > 2 * DAY || seconds % DAY === 0)
    return date.toLocaleDateString('en', { day: 'numeric', month: 'short', timeZone: 'UTC' });
  return date.toISOString().slice(11, span > 10 * MINUTE ? 16 : 19);
}

/**
 * A sparkline for a table cell.
 * @param {number[]} values
 */
export function spark(values) {
  const [width, height] = [96, 22];
  const known = values.filter(Number.isFinite);
  const x = scale([0, Math.max(known.length - 1, 1)], [1, width - 1]);
  const y = scale([0, Math.max(...known, 1e-9)], [height - 2, 2]);
  const points = known.map((value, index) => `${x(index).toFixed(1)},${y(value).toFixed(1)}`).join(' ');
  return s(
    'svg.spark',
    { width, height, viewBox: `0 0 ${width} ${height}`, 'aria-hidden': 'true' },
    s('polyline.line.c0', { points }),
  );
}

/**
 * A bar that shows a fraction from 0 to 1.
 * @param {number} share
 */
export function bar(share) {
  const width = Math.min(Math.max(share || 0, 0), 1) * 100;
  return s(
    'svg.bar',
    { viewBox: '0 0 100 6', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    s('rect.track', { width: 100, height: 6 }),
    s('rect.fill.c0', { width, height: 6 }),
  );
}

/**
 * A small histogram.
 * @param {{name: string, size: number}[]} found
 */
export function bins(found) {
  const [width, height] = [132, 30];
  const most = Math.max(...found.map(({ size }) => size), 1);
  const step = width / found.length;
  return s(
    'svg.bins',
    { width, height, viewBox: `0 0 ${width} ${height}`, 'aria-hidden': 'true' },
    found.map(({ name, size }, index) => {
      // A minimum height keeps small bins visible.
      const tall = size && Math.max((size / most) * height, 1.5);
      return s(
        'rect',
        { x: index * step, y: height - tall, width: Math.max(step - 1, 1), height: tall },
        s('title', `${name}: ${size}`),
      );
    }),
  );
}
