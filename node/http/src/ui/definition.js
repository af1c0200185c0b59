// The parts of definitions that several catalog pages show.

import { list } from './api.js';
import { named, tokens } from './catalog.js';
import { h } from './dom.js';
import { badge, quiet } from './parts.js';
import { word } from './words.js';

/** @typedef {import('./catalog.js').Feature} Feature */

/** @param {Feature} feature */
export const featureLink = ({ href, name }) => h('a', { href }, name);

/**
 * SQL in which the names of features link to their pages.
 * @param {string} sql
 * @param {Feature[]} features If several have a name, the first counts.
 */
export const linkedSql = (sql, features) =>
  h(
    'code',
    tokens(sql).map(([text, name = '']) => {
      const [feature] = named(features, [name]);
      return feature ? h('a', { href: feature.href }, text) : text;
    }),
  );

/** How a feature gets its value. @param {Feature} feature */
export const definitionOf = ({ kind, formula, inputs }) =>
  formula ? linkedSql(formula, inputs) : quiet(kind === 'request' ? 'sent with each request' : kind);

/** The type in a declaration or profile; empty if it has none. @param {any} typed */
export function typeName({ dataType, element, dimension } = {}) {
  const detail = element ? ` of ${word(element, 'DATA_TYPE_')}` : dimension ? ` of ${dimension}` : '';
  return dataType ? word(dataType, 'DATA_TYPE_') + detail : '';
}

/** The owner and tags of a definition, for `facts`. @param {any} definition */
export const annotations = ({ owner = '', tags }) => ({ owner, tags: tags ? list(tags).map((tag) => badge(tag)) : '' });
