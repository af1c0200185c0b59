// Responsive SVG charts.

import { h, plot, s } from './dom.js';
import { measure } from './words.js';

/** @typedef {[number, number]} Point */
/** A data series. Its index determines the default color. */
/** @typedef {{name: string, points: Point[], color?: number}} Series */
/**
 * @typedef {object} Options
 * @property {boolean} [time] Whether x is a time, in seconds since 1970.
 * @property {(value: number) => string} [label] How values are written.
 * @property {number} [floor] A value that the axis includes, such as 0.
 */

const [HEIGHT, TOP, RIGHT, BOTTOM] = [190, 8, 10, 22];
/** The width of a digit. */
const DIGIT = 6.6;

/**
 * Lines over time or steps. The legend has the values below the pointer, else the last ones.
 * @param {string} title
 * @param {Series[]} series
 * @param {Options} options
 */
export function lines(title, series, options = {}) {
  const isMeasured = (/** @type {Point} */ point) => point.every(Number.isFinite);
  const measured = series.map((line, index) => ({ color: index % 8, ...line, points: line.points.filter(isMeasured) }));
  return plot(title, (width, at) => draw(measured, options, width, at));
}

/**
 * @param {Series[]} series
 * @param {Options} options
 * @param {number} width
 * @param {import('./dom.js').Pointer | null} pointer
 */
function draw(series, { time, label = measure, floor }, width, pointer) {
  const all = series.flatMap(({ points }) => points);
  if (!all.length) return h('p.quiet', 'No data yet.');
  const [xs, ys] = [all.map(([x]) => x), all.map(([, y]) => y).concat(floor ?? [])];
  const [low, high] = [Math.min(...ys), Math.max(...ys)];
  const ticks = steps(low === high && low ? low * 0.9 : low, high, 4);
  const left = 12 + DIGIT * Math.max(...ticks.map((tick) => label(tick).length));
  const x = scale([Math.min(...xs), Math.max(...xs)], [left, width - RIGHT]);
  const y = scale([ticks[0], ticks[ticks.length - 1]], [HEIGHT - BOTTOM, TOP]);
  const chosen = pointer && nearest(xs, x, pointer.x);
  const written = (/** @type {number} */ value) => (time ? clock(value, x.to - x.from) : measure(value));
  const path = (/** @type {Point[]} */ points) =>
    points.map((point) => `${x(point[0]).toFixed(1)},${y(point[1]).toFixed(1)}`).join(' ');
  const marked = series.map(({ points }) => points.findLast(([at]) => chosen === null || at <= chosen));
  return [
    h(
      'ul.legend',
      series.map(({ name, color }, index) => h(`li.c${color}`, name, h('b', marked[index] ? label(marked[index][1]) : '–'))),
      chosen !== null && h('li.at', written(chosen)),
    ),
    s(
      'svg',
      { width, height: HEIGHT, viewBox: `0 0 ${width} ${HEIGHT}`, 'aria-hidden': 'true' },
      ticks.map((tick) => [
        s('line.grid', { x1: left, x2: width - RIGHT, y1: y(tick), y2: y(tick) }),
        s('text.end', { x: left - 8, y: y(tick) + 4 }, label(tick)),
      ]),
      axis(x, time, xs.every(Number.isInteger), width).map((tick) =>
        s('text.middle', { x: Math.min(x(tick), width - 28), y: HEIGHT - 5 }, written(tick)),
      ),
      chosen !== null && s('line.rule', { x1: x(chosen), x2: x(chosen), y1: TOP, y2: HEIGHT - BOTTOM }),
      // The area below a line means something only if it begins at 0.
      floor === 0 &&
        series.length === 1 &&
        s('polygon.area.c0', {
          points: `${x(x.from)},${HEIGHT - BOTTOM} ${path(series[0].points)} ${x(x.to)},${HEIGHT - BOTTOM}`,
        }),
      series.map(({ points, color }) => s(`polyline.line.c${color}`, { points: path(points) })),
      marked.map((point, index) => point && s(`circle.dot.c${series[index].color}`, { cx: x(point[0]), cy: y(point[1]), r: 3 })),
    ),
  ];
}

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
  const span = to - from || 1;
  return Object.assign((/** @type {number} */ value) => start + ((value - from) / span) * (end - start), { from, to });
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
  if (span > 2 * DAY) return date.toLocaleDateString('en', { day: 'numeric', month: 'short', timeZone: 'UTC' });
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
