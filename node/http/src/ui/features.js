// Entities and feature views.

import { list, tryCall } from './api.js';
import { readCatalog } from './catalog.js';
import { h } from './dom.js';
import { nameOf, names, viewName } from './names.js';
import { card, empty, head, table, viewLink, wrapped } from './parts.js';
import { here } from './route.js';
import { streamPage } from './streams.js';
import { entitiesOf, freshness, viewPage } from './view.js';
import { count, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const features = {
  name: 'Features',
  key: '3',
  every: 15,
  skipsNames: true,
  async show([name, feature], query) {
    const catalog = await readCatalog();
    if (!name) return all(catalog, query.get('entity'));
    if (catalog.view(name)) return viewPage(catalog, catalog.view(name), feature);
    if (catalog.streams.some((stream) => stream.name === name)) return streamPage(catalog, name);
    return [head(name, 'Feature view not found.', BREADCRUMBS), empty('To list feature views, run:', 'covey feature list')];
  },
};

/** @type {[string, string][]} */
const BREADCRUMBS = [['#/features', 'Features']];

/** The generated views that are folded under a stream. @type {(catalog: import('./catalog.js').Catalog, stream: string) => any[]} */
const groupsOf = ({ views }, stream) => views.filter((it) => it.stream === stream && names.groups.has(it.name));

/** @param {import('./catalog.js').Catalog} catalog @param {string} stream */
function groupLinks(catalog, stream) {
  const links = groupsOf(catalog, stream).map(({ name }) => h('small', viewLink(name)));
  return links.length > 0 && h('div.folded', links);
}

/**
 * @param {import('./catalog.js').Catalog} catalog
 * @param {string | null} entity Lists only this entity and its views.
 */
async function all(catalog, entity) {
  const isListed = (/** @type {string} */ name) => (entity ? name === entity : !names.groups.has(name));
  const entities = catalog.entities.filter(({ name }) => isListed(name));
  const views = catalog.views.filter((view) => isListed(view.entity));
  const profiles = await Promise.all(views.map(({ name }) => tryCall('Features/ProfileView', { view: name })));
  const about = `${plural(entities.length, 'entity', 'entities')}, ${plural(views.length, 'view')}.`;
  return [
    head(viewName(entity || 'Features'), about, entity ? BREADCRUMBS : []),
    views.length
      ? card(
          'Views',
          table(views, {
            view: ({ name, description }) => wrapped(viewLink(name), h('small', description), groupLinks(catalog, name)),
            entity: ({ entity }) => viewName(entity),
            '#columns': ({ columns }) => count(list(columns).length),
            '#window aggregates': (view) =>
              count([view, ...groupsOf(catalog, view.name)].flatMap((it) => list(it.aggregates)).length),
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
          entity: ({ name, description }) =>
            wrapped(h('a', { href: here({ entity: name }) }, viewName(name)), h('small', description)),
          'join keys': ({ joinKeys }) =>
            list(joinKeys)
              .map(({ name }) => nameOf(name))
              .join(', '),
          owner: ({ owner }) => owner ?? '–',
        }),
      ),
  ];
}
