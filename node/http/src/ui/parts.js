// Shared UI components.

import { h } from './dom.js';
import { nameOf, viewName } from './names.js';
import { at } from './route.js';
import { ago, timestamp } from './words.js';

/** @typedef {import('./dom.js').Child} Child */
/**
 * @typedef {object} Section
 * @property {string} name
 * @property {string} key Its keyboard shortcut.
 * @property {number} every The refresh interval in seconds.
 * @property {boolean} [isLive] Whether `show` samples the activity counters.
 * @property {boolean} [skipsNames] Whether `show` starts without the user's names, because it reads them itself or needs none.
 * @property {(path: string[], query: URLSearchParams) => Promise<Child>} show
 */

/**
 * A link labeled with the last segment of its route.
 * @param {(string | number)[]} path
 */
export const link = (...path) => h('a', { href: at(...path) }, path[path.length - 1]);

/** A link to a view or stream. @param {string} name */
export const viewLink = (name) => h('a', { href: at('features', name) }, viewName(name));

/**
 * A link to a version of a model or dataset.
 * @param {'models' | 'datasets'} section
 * @param {string} name
 * @param {string | number} version
 */
export const versionLink = (section, name, version) => h('a', { href: at(section, name, version) }, `${name}@${version}`);

/**
 * A link to the lineage of an object.
 * @param {string} kind
 * @param {string} name
 */
export const lineageLink = (kind, name) => h('a', { href: at('lineage', kind, name) }, 'Lineage');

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
 * Renders backtick spans as code, with the user's names.
 * @param {string} text
 */
export const prose = (text) => text.split('`').map((part, index) => (index % 2 ? h('code', viewName(nameOf(part))) : part));

/** Content that is hidden until its summary is clicked. @type {(summary: string, ...children: Child[]) => Child} */
export const fold = (summary, ...children) => h('details.fold', h('summary', summary), children);

/** @param {Child} text */
export const quiet = (text) => h('span.quiet', text);

/** A table cell's text that wraps instead of being cut off. @param {Child[]} children */
export const wrapped = (...children) => h('div.wrapped', children);

/** A highlighted error message. @param {string} message */
export const errorNote = (message) => h('p.failure', { role: 'alert' }, prose(message));

/** Stands in for data that the user may not read. */
export const restricted = () => quiet('Your role does not allow reading this.');

/** A relative time, with the exact one as its tooltip. @param {string | number | undefined} micros */
export const time = (micros) => h('time', { title: `${timestamp(micros)} UTC` }, ago(micros));

/** Limits the height of a long table, which then scrolls. @param {Child} table */
export const tall = (table) => h('div.tall', table);

/**
 * A table with one cell renderer per column. A `#` prefix marks a numeric column.
 * @param {any[]} rows
 * @param {Record<string, (row: any, index: number) => Child>} columns
 * @param {(name: string) => {label: Child, sort?: 'ascending' | 'descending'}} heading
 */
export function table(rows, columns, heading = (label) => ({ label })) {
  const names = Object.keys(columns);
  const kind = (/** @type {string} */ name) => ({ class: name.startsWith('#') ? 'number' : null });
  const title = (/** @type {string} */ name) => {
    const { label, sort } = heading(name.replace(/^#/, ''));
    return h('th', { scope: 'col', 'aria-sort': sort, ...kind(name) }, label);
  };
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

/** The length above which a value gets two columns of a definition list. */
const FACT_LETTERS = 20;

/**
 * A definition list. Empty values are omitted.
 * @param {Record<string, Child>} values
 */
export const facts = (values) =>
  h(
    'dl',
    Object.entries(values)
      .filter(([, value]) => value !== '')
      .map(([name, value]) =>
        h(typeof value === 'string' && value.length > FACT_LETTERS ? 'div.long' : 'div', h('dt', name), h('dd', value)),
      ),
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

/** A list of short values. @param {Child[]} values */
export const chips = (values) =>
  h(
    'ul.chips',
    values.map((value) => h('li', value)),
  );
