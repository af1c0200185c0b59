// One feature of a view, stream or service: its definition, distribution, users and newest values.

import { list } from './api.js';
import { named, ofKind } from './catalog.js';
import { definitionOf, renamed } from './definition.js';
import { h } from './dom.js';
import { histogram } from './histogram.js';
import { text } from './letters.js';
import { nameOf, viewName } from './names.js';
import { badge, card, facts, head, link, quiet, row, tiles, viewLink } from './parts.js';
import { Profile, binsOf, maximum, minimum, missing, shares } from './profile.js';
import { usersOfFeature } from './users.js';
import { count, measure, number, span } from './words.js';

/** @typedef {import('./catalog.js').Feature} Feature */

const KINDS = {
  'join key': 'A join key',
  column: 'A column',
  aggregate: 'A window aggregate',
  stored: 'A stored feature',
  request: 'A request feature',
  transformation: 'A transformation',
};

/**
 * @param {import('./catalog.js').Catalog} catalog
 * @param {Feature[]} siblings The features of its view or service.
 * @param {string} name
 * @param {[string, string][]} breadcrumbs
 * @param {import('./services.js').Spine} [spine] The events for a feature of a service.
 */
export async function featurePage(catalog, siblings, name, breadcrumbs, spine) {
  const [feature] = named(siblings, [name]);
  if (!feature) return head(nameOf(name), 'The current definition has no such feature.', breadcrumbs);
  const { kind, view, service = '', declared } = feature;
  const { inputs } = renamed(feature) ?? feature;
  const users = await usersOfFeature(catalog, feature);
  const profile = spine ? new Profile(spine.view, service) : new Profile(view);
  const keys = spine?.keys ?? ofKind(siblings, 'join key').map(({ name }) => name);
  const found = profile.of(feature);
  const origin = (/** @type {Feature} */ input) =>
    h('a', { href: input.href }, `${siblings.includes(input) ? '' : `${viewName(input.view ?? '')}.`}${nameOf(input.name)}`);
  const parent = view ? viewLink(view) : link('services', service);
  return [
    head(nameOf(name), [`${KINDS[kind]} of `, parent, '. ', declared.pii && badge('PII')], breadcrumbs),
    card(
      'Definition',
      feature.formula && h('p.formula', definitionOf(feature)),
      facts({
        'stored as': nameOf(name) === name ? '' : h('code', name),
        type: profile.typeOf(feature),
        'computed from': inputs.length ? row(inputs.map(origin)) : '',
        step: number(declared.stepMicros) ? span(declared.stepMicros) : '',
        nullable: kind === 'column' ? (declared.nullable ? 'yes' : 'no') : '',
        'valid values': list(declared.rules).map(constraint).join(', '),
      }),
    ),
    spine?.control,
    number(found?.rows) > 0 && statistics(found),
    card('Distribution', profile.coverage([feature]), profile.obstacle || distribution(found)),
    users,
    found && !profile.obstacle && profile.preview(keys, [...inputs.filter((input) => siblings.includes(input)), feature]),
  ];
}

/** @param {any} rule */
const constraint = ({ min, max, oneOf }) =>
  oneOf ? `one of ${list(oneOf.values).map(text).join(', ')}` : min === undefined ? `at most ${max}` : `at least ${min}`;

/** @param {any} found */
function statistics(found) {
  /** @type {[string, string, string][]} */
  const all = [
    ['Mean', measure(found.mean ?? NaN), ''],
    ['Median', measure(found.median ?? NaN), `range ${minimum(found)} to ${maximum(found)}`],
    ['Distinct values', found.distinct ? count(found.distinct) : '–', ''],
    ['Missing', missing(found), `${count(found.nulls)} of ${count(found.rows)}`],
  ];
  return tiles(...all.filter(([, value]) => value !== '–'));
}

/** @param {any} found */
function distribution(found) {
  if (!found) return quiet('These events lack a join key or request feature that it needs.');
  if (found.masked) return quiet('Masked: it depends on personal data that you may not read.');
  if (found.frequent) return shares(found);
  if (!found.bins) return quiet(found.nulls === found.rows ? 'No values.' : 'This type has no distribution.');
  const bars = binsOf(found);
  return [
    histogram('Distribution', 'events', bars),
    h('p.details', bars[0].isRange ? 'The first and the last bar extend to the extremes.' : 'One bar for each value.'),
  ];
}
