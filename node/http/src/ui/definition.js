// The parts of definitions that several catalog pages show.

import { list } from './api.js';
import { named } from './catalog.js';
import { h } from './dom.js';
import { nameOf, names } from './names.js';
import { badge, quiet } from './parts.js';
import { tokens } from './sql.js';
import { word } from './words.js';

/** @typedef {import('./catalog.js').Feature} Feature */

/** @param {Feature} feature */
export const featureLink = ({ href, name }) => h('a', { href }, nameOf(name));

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
      const shown = names.token([text, name]);
      return feature ? h('a', { href: feature.href }, shown) : shown;
    }),
  );

/** How a feature gets its value. @param {Feature} feature */
export function definitionOf(feature) {
  const { kind, formula, inputs } = renamed(feature) ?? feature;
  return formula ? linkedSql(formula, inputs) : quiet(kind === 'request' ? 'sent with each request' : kind);
}

/** The intermediate feature to which a transformation only gives the user's name. @param {Feature} feature */
export const renamed = ({ kind, formula = '', inputs: [input] }) =>
  kind === 'transformation' && tokens(formula).length === 1 && names.intermediates.has(input?.name) ? input : undefined;

/** The type in a declaration or profile; empty if it has none. @param {any} typed */
export function typeName({ dataType, element, dimension } = {}) {
  const detail = element ? ` of ${word(element, 'DATA_TYPE_')}` : dimension ? ` of ${dimension}` : '';
  return dataType ? word(dataType, 'DATA_TYPE_') + detail : '';
}

/** The owner and tags of a definition, for `facts`. @param {any} definition */
export const annotations = ({ owner = '', tags }) => ({ owner, tags: tags ? list(tags).map((tag) => badge(tag)) : '' });
