// Shared UI components.

import { h } from './dom.js';

/** @typedef {import('./dom.js').Child} Child */
/** A UI section: its name, refresh interval in seconds and render function. */
/** @typedef {{name: string, every: number, show: (path: string[]) => Promise<Child>}} Section */

/**
 * The URL of a route.
 * @param {(string | number)[]} path
 */
export const at = (...path) => `#/${path.map((part) => encodeURIComponent(part)).join('/')}`;

/**
 * A link labeled with the last segment of its route.
 * @param {(string | number)[]} path
 */
export const link = (...path) => h('a', { href: at(...path) }, path[path.length - 1]);

/**
 * A comma-separated list.
 * @param {Child[]} children
 */
export const row = (children) => (children.length ? children.map((child, index) => [index ? ', ' : '', child]) : '–');

/**
 * A section header.
 * @param {string} title
 * @param {Child} about
 * @param {[string, string][]} breadcrumbs Breadcrumb URLs and labels.
 */
export const head = (title, about, breadcrumbs = []) =>
  h(
    'header.head',
    breadcrumbs.length > 0 &&
      h(
        'nav',
        { 'aria-label': 'Breadcrumb' },
        breadcrumbs.map(([href, name]) => [h('a', { href }, name), h('span', '/')]),
      ),
    h('h1', title),
    h('p', about),
  );

/**
 * A titled card. A leading string becomes its subtitle.
 * @param {string} title
 * @param {Child[]} children
 */
export function card(title, ...children) {
  const note = typeof children[0] === 'string' ? children.shift() : null;
  return h('section.card', h('header', h('h2', title), note && h('p', note)), children);
}

/**
 * Places cards side by side if they fit.
 * @param {Child[]} children
 */
export const pair = (...children) => children.some(Boolean) && h('div.pair', children);

/**
 * Summary tiles, each with a label, value and note.
 * @param {[string, Child, Child][]} tiles
 */
export const tiles = (...tiles) =>
  h(
    'div.tiles',
    tiles.map(([name, value, note]) => h('div.tile', h('span', name), h('b', value), h('small', note))),
  );

/**
 * An empty state with a suggested command.
 * @param {string} text
 * @param {string} [command]
 */
export const empty = (text, command) => h('div.empty', h('p', text), command && h('code', command));

/**
 * @param {Child} text
 * @param {'good' | 'warn' | 'bad' | 'calm'} tone
 */
export const badge = (text, tone = 'calm') => h(`span.badge.${tone}`, text);

/**
 * Renders backtick spans as code.
 * @param {string} text
 */
export const prose = (text) => text.split('`').map((part, index) => (index % 2 ? h('code', part) : part));

/** @param {Child} text */
export const quiet = (text) => h('span.quiet', text);

/**
 * A table with one cell renderer per column. A `#` prefix marks a numeric column.
 * @param {any[]} rows
 * @param {Record<string, (row: any, index: number) => Child>} columns
 */
export function table(rows, columns) {
  const names = Object.keys(columns);
  const kind = (/** @type {string} */ name) => ({ class: name.startsWith('#') ? 'number' : null });
  const title = (/** @type {string} */ name) => h('th', { scope: 'col', ...kind(name) }, name.replace('#', ''));
  const line = (/** @type {any} */ row, /** @type {number} */ index) =>
    h(
      'tr',
      names.map((name) => h('td', kind(name), columns[name](row, index))),
    );
  return h(
    'div.wide',
    { tabindex: 0, role: 'region', 'aria-label': 'Table' },
    h('table', h('thead', h('tr', names.map(title))), h('tbody', rows.map(line))),
  );
}

/**
 * Names with their values; empty ones are left out.
 * @param {Record<string, Child>} values
 */
export const facts = (values) =>
  h(
    'dl',
    Object.entries(values)
      .filter(([, value]) => value !== '')
      .map(([name, value]) => h('div', h('dt', name), h('dd', value))),
  );

/**
 * @typedef {{kind: string, name: string, href?: string, note?: string}} Origin
 * A lineage graph, from left to right.
 * @param {Origin[][]} stages
 */
export const lineage = (...stages) =>
  h(
    'ol.lineage',
    stages
      .filter((stage) => stage.length)
      .map((stage) =>
        h(
          'li',
          stage.map(({ kind, name, href, note }) =>
            h(href ? 'a.box' : 'div.box', { href }, h('small', kind), h('b', name), note && h('span', note)),
          ),
        ),
      ),
  );
