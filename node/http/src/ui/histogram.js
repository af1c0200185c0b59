// A bar chart of counts.

import { DIGIT, scale, steps, valueAxis } from './chart.js';
import { h, plot, s } from './dom.js';
import { count } from './words.js';

const [HEIGHT, TOP, BASE] = [190, 8, 168];

/**
 * @param {string} title
 * @param {string} unit What is counted. The legend shows the total, or the bar at the pointer.
 * @param {{name: string, tick: string, isRange: boolean, size: number}[]} bars The tick of a range marks its start.
 */
export const histogram = (title, unit, bars) =>
  plot(title, (width, pointer) => {
    const ticks = steps(0, Math.max(...bars.map(({ size }) => size), 4), 4);
    const left = 12 + DIGIT * count(ticks.at(-1)).length;
    const y = scale([0, ticks[ticks.length - 1]], [BASE, TOP]);
    const step = (width - left) / bars.length;
    const barWidth = Math.min(step * 0.9, 80);
    const labelWidth = DIGIT * Math.max(...bars.map(({ tick }) => tick.length));
    const every = Math.ceil((labelWidth * 1.5 + 10) / step);
    const chosen = pointer && bars[Math.floor((pointer.x - left) / step)];
    const total = bars.reduce((sum, { size }) => sum + size, 0);
    return [
      h('ul.legend', h('li.c0', unit, h('b', count(chosen?.size ?? total))), chosen && h('li.at', chosen.name)),
      s(
        'svg',
        { width, height: HEIGHT, viewBox: `0 0 ${width} ${HEIGHT}`, 'aria-hidden': 'true' },
        valueAxis(ticks, y, [left, width], count),
        bars.map((bar, index) => {
          const start = left + index * step;
          const x = Math.max(bar.isRange ? start : start + step / 2, labelWidth / 2);
          // A minimum height keeps small counts visible.
          const height = bar.size && Math.max(BASE - y(bar.size), 1.5);
          const box = { x: start + (step - barWidth) / 2, y: BASE - height, width: barWidth, height, rx: 1.5 };
          return [
            s('rect.fill.c0', { ...box, opacity: bar === chosen ? 1 : 0.75 }),
            index % every === 0 && x + labelWidth / 2 <= width && s('text.middle', { x, y: HEIGHT - 5 }, bar.tick),
          ];
        }),
      ),
    ];
  });
