// Feature definitions, freshness and distributions.

import { call, list, tryCall } from './api.js';
import { bar, bins } from './chart.js';
import { h } from './dom.js';
import { deadLetters, text } from './letters.js';
import { badge, card, empty, facts, head, lineage, lineageLink, link, quiet, row, table, time } from './parts.js';
import { at } from './route.js';
import { ago, count, duration, measure, number, plural, timestamp, word } from './words.js';

/** @type {import('./parts.js').Section} */
export const features = {
  name: 'Features',
  key: '3',
  every: 15,
  async show([name]) {
    const catalog = await call('Features/GetCatalog');
    if (name) return one(catalog, name);
    const [entities, views, services] = [list(catalog.entities), list(catalog.views), list(catalog.services)];
    if (!views.length) {
      return [
        head('Features', 'Entities, feature views and feature services.'),
        empty(
          'No features yet. Define entities and feature views in YAML, then apply them.',
          'covey apply -f examples/quickstart',
        ),
      ];
    }
    const profiles = await Promise.all(views.map(({ definition }) => tryCall('Features/ProfileView', { view: definition.name })));
    return [
      head(
        'Features',
        `${plural(entities.length, 'entity', 'entities')}, ${plural(views.length, 'view')}, ${plural(services.length, 'service')}.`,
      ),
      card(
        'Views',
        table(views, {
          view: ({ definition }) => link('features', definition.name),
          entity: ({ definition }) => definition.entity,
          '#columns': ({ definition }) => count(list(definition.columns).length),
          '#window aggregates': ({ definition }) => count(list(definition.aggregates).length),
          '#entities': (_, index) => entitiesOf(profiles[index]),
          'newest row': ({ definition }, index) => freshness(profiles[index], definition),
        }),
      ),
      card(
        'Services',
        'the input features of models',
        services.length
          ? table(services, {
              service: ({ name }) => h('a', { href: at('lineage', 'service', name) }, name),
              views: ({ views }) => row(list(views).map(({ view }) => link('features', view))),
              '#request features': ({ request }) => count(list(request).length),
            })
          : empty('No feature services yet. A service lists the input features of a model.', 'covey apply -f services.yaml'),
      ),
    ];
  },
};

/** @param {any} profile */
const entitiesOf = (profile) => (profile ? `${count(profile.entities)}${profile.complete ? '' : ' or more'}` : '–');

/**
 * The age of the newest row, and whether it has expired.
 * @param {any} profile
 * @param {any} definition
 */
function freshness(profile, { ttlMicros }) {
  if (!profile) return quiet('restricted');
  const newest = profile.newestMicros;
  if (newest === undefined) return quiet('none yet');
  const isExpired = number(ttlMicros) && number(newest) + number(ttlMicros) < Date.now() * 1e3;
  return [time(newest), isExpired ? badge('expired', 'warn') : null];
}

/**
 * @param {any} catalog
 * @param {string} name
 */
async function one(catalog, name) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/features', 'Features']]);
  const view = list(catalog.views).find(({ definition }) => definition.name === name);
  if (!view)
    return [head(name, 'Feature view not found.', breadcrumbs), empty('To list feature views, run:', 'covey feature list')];
  const { definition, schemaVersion, active, changedAtMicros } = view;
  const [profile, letters, models] = await Promise.all([
    tryCall('Features/ProfileView', { view: name }),
    deadLetters(name),
    tryCall('Registry/ListModels'),
  ]);
  const services = list(catalog.services).filter(({ views }) => list(views).some(({ view }) => view === name));
  const formatSpan = (/** @type {any} */ micros) => (number(micros) ? duration(number(micros) / 1e6) : 'unlimited');
  return [
    head(name, [definition.description || `Entity: ${definition.entity}.`, ' ', lineageLink('view', name)], breadcrumbs),
    lineage(
      [{ kind: 'entity', name: definition.entity }],
      [{ kind: 'view', name }],
      services.map(({ name }) => ({ kind: 'service', name })),
      await readers(services, list(models?.models)),
    ),
    card(
      'Rows',
      facts({
        newest: freshness(profile, definition),
        entities: entitiesOf(profile),
        TTL: formatSpan(definition.ttlMicros),
        retention: formatSpan(definition.retentionMicros),
        schema: [`version ${schemaVersion}, ${ago(changedAtMicros)}`, active ? null : badge('propagating', 'warn')],
      }),
    ),
    card('Columns', 'in the current rows of all entities', columns(list(definition.columns), list(profile?.columns))),
    list(definition.aggregates).length > 0 &&
      card(
        'Window aggregates',
        'computed at read time',
        table(definition.aggregates, {
          function: (aggregate) => word(aggregate.function, 'AGGREGATE_FUNCTION_'),
          column: ({ column }) => column,
          window: ({ lifetime, windowMicros, offsetMicros }) =>
            (lifetime ? 'lifetime' : formatSpan(windowMicros)) + (number(offsetMicros) ? `, ending ${formatSpan(offsetMicros)} earlier` : ''),
          condition: ({ condition }) => (condition ? h('code', condition) : '–'),
        }),
      ),
    letters,
  ];
}

/**
 * The models whose newest version reads one of the services.
 * @param {any[]} services
 * @param {any[]} models
 */
async function readers(services, models) {
  const known = models.filter(({ newestVersion }) => number(newestVersion));
  const newest = await Promise.all(
    known.map(({ name, newestVersion }) => tryCall('Registry/GetVersion', { model: name, number: newestVersion })),
  );
  const reading = newest.filter((version) => services.some(({ name }) => name === version?.spec.service));
  return reading.map(({ model }) => ({ kind: 'model', name: model, href: at('models', model) }));
}

/**
 * @param {any[]} declared
 * @param {any[]} profiles
 */
function columns(declared, profiles) {
  const profile = (/** @type {string} */ name) => profiles.find(({ column }) => column === name) ?? {};
  const shown = (/** @type {any} */ { dataType }) => (dataType === 'DATA_TYPE_TIMESTAMP' ? timestamp : measure);
  const end = (/** @type {any} */ column, /** @type {'from' | 'to'} */ side) => {
    const bin = list(profile(column.name).bins).at(side === 'from' ? 0 : -1);
    return bin ? shown(column)(bin[side]) : '–';
  };
  return table(declared, {
    column: ({ name, pii }) => [name, pii ? badge('PII') : null],
    type: ({ dataType }) => word(dataType, 'DATA_TYPE_'),
    values: (column) => {
      const { masked, bins, frequent, rows, nulls } = profile(column.name);
      if (masked) return quiet('restricted');
      return list(bins).length ? histogram(bins, shown(column)) : shares(list(frequent), number(rows) - number(nulls));
    },
    '#min': (column) => end(column, 'from'),
    '#max': (column) => end(column, 'to'),
    '#missing': ({ name }) => {
      const { rows, nulls } = profile(name);
      return number(rows) ? `${measure((number(nulls) / number(rows)) * 100)} %` : '–';
    },
  });
}

/**
 * @param {any[]} ranges
 * @param {(value: any) => string} shown
 */
const histogram = (ranges, shown) =>
  bins(ranges.map(({ from, to, rows }) => ({ name: `${shown(from)} to ${shown(to)}`, size: number(rows) })));

/**
 * The most frequent values, with their shares of the non-null rows.
 * @param {any[]} frequent
 * @param {number} all
 */
const shares = (frequent, all) =>
  h(
    'ul.shares',
    frequent
      .slice(0, 3)
      .map(({ value, rows }) =>
        h('li', h('span', text(value)), bar(number(rows) / all), h('small', `${measure((number(rows) / all) * 100)} %`)),
      ),
  );
