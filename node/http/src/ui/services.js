// Feature services: the input features of models.

import { call, list, tryCall } from './api.js';
import { Catalog, isStream, named, ofKind } from './catalog.js';
import { choice } from './controls.js';
import { annotations } from './definition.js';
import { h } from './dom.js';
import { featurePage } from './feature.js';
import { card, empty, facts, head, lineageLink, link, quiet, row, table, wrapped } from './parts.js';
import { Profile } from './profile.js';
import { at, update, withQuery } from './route.js';
import { usersOf } from './users.js';
import { count, plural } from './words.js';

/** The view over whose events a service is profiled, the service's join keys, and the control that selects another view. */
/** @typedef {{view: string | undefined, keys: string[], control: import('./dom.js').Child}} Spine */

/** @type {import('./parts.js').Section} */
export const services = {
  name: 'Services',
  key: 'v',
  every: 15,
  async show([name, feature], query) {
    const catalog = new Catalog(await call('Features/GetCatalog'));
    if (name) return one(catalog, name, feature, query.get('events'));
    const title = head('Services', 'The input features of models.');
    if (!catalog.services.length) return [title, empty('No feature services yet.', 'covey apply -f services.yaml')];
    return [
      title,
      card(
        'Services',
        table(catalog.services, {
          service: ({ name, description }) => wrapped(link('services', name), h('small', description)),
          views: (service) => wrapped(viewLinks(service)),
          '#features': ({ name }) => count(catalog.ofService(name).length),
          '#request features': ({ request }) => count(list(request).length),
        }),
      ),
    ];
  },
};

/** @param {any} service */
const viewsOf = ({ views }) => [...new Set(list(views).map(({ view }) => view))];
/** @param {any} service */
const viewLinks = (service) => row(viewsOf(service).map((view) => link('features', view)));

/**
 * @param {Catalog} catalog
 * @param {string} name
 * @param {string | undefined} feature
 * @param {string | null} events The view that the user has selected.
 */
async function one(catalog, name, feature, events) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/services', 'Services']]);
  const [service, features] = [catalog.service(name), catalog.ofService(name)];
  if (!service) return head(name, 'Feature service not found.', breadcrumbs);
  for (const each of features) each.href = withQuery(each.href, { events });
  const spine = await spineOf(catalog, service, events);
  if (feature)
    return featurePage(catalog, features, feature, [...breadcrumbs, [withQuery(at('services', name), { events }), name]], spine);
  const users = await usersOf(`service/${name}`);
  const profile = new Profile(spine.view, name);
  return [
    head(name, [service.description || `${plural(features.length, 'feature')}.`, ' ', lineageLink('service', name)], breadcrumbs),
    card(
      'Definition',
      facts({ views: viewLinks(service), request: catalog.requestOf(service).join(', '), ...annotations(service) }),
    ),
    spine.control,
    profile.summary('Features', features),
    users,
    profile.preview(spine.keys, features),
  ];
}

/**
 * Prefers the view that has the most of a service's inputs, then a spine of its datasets, then its own streams and views.
 * @param {Catalog} catalog
 * @param {any} service
 * @param {string | null} chosen
 * @returns {Promise<Spine>}
 */
async function spineOf(catalog, service, chosen) {
  const datasets = list((await tryCall('Features/ListDatasets'))?.datasets);
  const spines = datasets.filter(({ spec }) => spec.service === service.name).map(({ spec }) => spec.spine?.view?.view);
  const own = viewsOf(service).flatMap((view) => [view, catalog.view(view)?.stream]);
  const request = catalog.requestOf(service);
  const ranked = catalog.views
    .map((view) => ({
      name: view.name,
      inputs: named(ofKind(catalog.ofView(view.name), 'join key', 'column'), request).length,
      affinity: spines.includes(view.name) ? 3 : !own.includes(view.name) ? 0 : isStream(view) ? 2 : 1,
    }))
    .filter(({ inputs }) => inputs > 0)
    .sort((one, other) => other.inputs - one.inputs || other.affinity - one.affinity);
  const view = chosen ?? ranked[0]?.name;
  /** @type {[string, string][]} */
  const options = ranked.map(({ name }) => [name, name]);
  const note =
    viewsOf(service).includes(view) &&
    quiet(['An event sees only earlier rows, not itself. See ', link('features', view), ' for the stored values.']);
  return {
    view,
    keys: request.filter((name) => !named(catalog.ofService(service.name), [name]).length),
    control:
      view &&
      h(
        'div.tools',
        choice('Events', options, view, (events) => update({ events })),
        note,
      ),
  };
}
