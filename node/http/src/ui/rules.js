// A deployment's rules: its outputs, and the retrieval of its candidates.

import { list, tryCall } from './api.js';
import { Catalog, named } from './catalog.js';
import { featureLink, linkedSql } from './definition.js';
import { h } from './dom.js';
import { nameOf } from './names.js';
import { badge, card, facts, link, row, table, wrapped } from './parts.js';
import { at } from './route.js';
import { identifiers } from './sql.js';
import { count } from './words.js';

/** A row for each expression and rule, in the order of evaluation. @param {any} spec @returns {any[]} */
export const rulesOf = ({ outputs }) =>
  list(outputs).flatMap(({ name, expression, rules }) =>
    rules ? list(rules).map(({ code, when }) => ({ name, code, sql: when })) : [{ name, code: '', sql: expression ?? '' }],
  );

/** The names that a deployment reads besides the inputs of its models. @param {any} spec @returns {string[]} */
export const ruleInputs = (spec) =>
  [
    ...rulesOf(spec).flatMap(({ sql }) => identifiers(sql)),
    ...identifiers(spec.retrieval?.filter),
    ...list(spec.retrieval?.exclude),
    ...list(spec.retrieval?.sources).map((source) => source.list ?? source.nearest.query),
    spec.ensemble?.switch?.feature,
  ].filter(Boolean);

/** @param {any} deployment */
export async function rules({ spec, signature }) {
  if (!spec.outputs && !spec.retrieval) return null;
  const [reply, version] = await Promise.all([
    tryCall('Features/GetCatalog'),
    signature && tryCall('Registry/GetVersion', { model: spec.model, number: signature.version }),
  ]);
  const catalog = new Catalog(reply);
  const services = [...new Set([spec.rulesService, spec.ensemble?.service ?? version?.spec.service])].filter(Boolean);
  const features = services.flatMap(catalog.ofService);
  const origins = services.map((name, index) => [
    index ? ', and otherwise from ' : 'Features come from ',
    link('services', name),
  ]);
  const note = services.length > 0 && h('p.details', origins, '. The deployment pins a revision; links show the current one.');
  return [
    spec.outputs &&
      card(
        'Rules',
        'evaluated in order for each prediction',
        table(rulesOf(spec), {
          output: ({ name }) => name,
          code: ({ code }) => (code ? badge(code) : '–'),
          'value or condition': ({ sql }) => wrapped(linkedSql(sql, features)),
        }),
        note,
      ),
    spec.retrieval && card('Retrieval', retrievalStages(spec.retrieval, catalog, features), !spec.outputs && note),
  ];
}

/**
 * @param {any} declared
 * @param {Catalog} catalog
 * @param {import('./catalog.js').Feature[]} features
 */
function retrievalStages({ item, sources, filter, exclude, count: returned }, catalog, features) {
  const feature = (/** @type {string} */ name) => named(features, [name]).map(featureLink)[0] ?? nameOf(name);
  const search = (/** @type {any} */ { view, column, query, filter, count: neighbors }) => [
    `the ${count(neighbors || 100)} nearest to `,
    feature(query),
    ' in ',
    h('a', { href: at('features', view, column) }, `${view}.${nameOf(column)}`),
    filter && [' where ', linkedSql(filter, catalog.ofView(view))],
  ];
  const stages = [
    !sources && ['candidates', 'sent with each request'],
    ...list(sources).map((it) => ['candidates', it.nearest ? search(it.nearest) : ['the items in ', feature(it.list)]]),
    filter && ['filter', linkedSql(filter, features)],
    exclude && ['exclude', row(exclude.map(feature))],
  ];
  return [
    facts({ 'item key': nameOf(item), 'items returned': count(returned || 10) }),
    table(stages.filter(Boolean), { stage: ([stage]) => stage, rule: ([, rule]) => wrapped(rule) }),
  ];
}
