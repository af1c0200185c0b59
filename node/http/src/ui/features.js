// Entities and feature views.

import { call, list, tryCall } from './api.js';
import { Catalog } from './catalog.js';
import { h } from './dom.js';
import { card, empty, head, link, table, wrapped } from './parts.js';
import { here } from './route.js';
import { streamPage } from './streams.js';
import { entitiesOf, freshness, viewPage } from './view.js';
import { count, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const features = {
  name: 'Features',
  key: '3',
  every: 15,
  async show([name, feature], query) {
    const catalog = new Catalog(await call('Features/GetCatalog'));
    if (!name) return all(catalog, query.get('entity'));
    if (catalog.view(name)) return viewPage(catalog, catalog.view(name), feature);
    if (catalog.streams.some((stream) => stream.name === name)) return streamPage(catalog, name);
    return [head(name, 'Feature view not found.', BREADCRUMBS), empty('To list feature views, run:', 'covey feature list')];
  },
};

/** @type {[string, string][]} */
const BREADCRUMBS = [['#/features', 'Features']];

/**
 * @param {Catalog} catalog
 * @param {string | null} entity Lists only this entity and its views.
 */
async function all(catalog, entity) {
  const entities = catalog.entities.filter(({ name }) => !entity || name === entity);
  const views = catalog.views.filter((view) => !entity || view.entity === entity);
  const profiles = await Promise.all(views.map(({ name }) => tryCall('Features/ProfileView', { view: name })));
  const about = `${plural(entities.length, 'entity', 'entities')}, ${plural(views.length, 'view')}.`;
  return [
    head(entity || 'Features', about, entity ? BREADCRUMBS : []),
    views.length
      ? card(
          'Views',
          table(views, {
            view: ({ name, description }) => wrapped(link('features', name), h('small', description)),
            entity: ({ entity }) => entity,
            '#columns': ({ columns }) => count(list(columns).length),
            '#window aggregates': ({ aggregates }) => count(list(aggregates).length),
            '#entities': (_, index) => entitiesOf(profiles[index]),
            'newest row': (view, index) => freshness(profiles[index], view),
          }),
        )
      : empty(
          'No features yet. Define entities and feature views in YAML, then apply them.',
          'covey apply -f examples/quickstart',
        ),
    entities.length > 0 &&
      card(
        'Entities',
        table(entities, {
          entity: ({ name, description }) => wrapped(h('a', { href: here({ entity: name }) }, name), h('small', description)),
          'join keys': ({ joinKeys }) =>
            list(joinKeys)
              .map(({ name }) => name)
              .join(', '),
          owner: ({ owner }) => owner ?? '–',
        }),
      ),
  ];
}
