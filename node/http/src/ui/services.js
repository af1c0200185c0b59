// Feature services: the input features of models.

import { list, tryCall } from './api.js';
import { featureOfInput, isStream, named, ofKind, readCatalog } from './catalog.js';
import { choice } from './controls.js';
import { annotations } from './definition.js';
import { h } from './dom.js';
import { featurePage } from './feature.js';
import { nameOf, names, viewName } from './names.js';
import { card, empty, facts, fold, head, lineageLink, link, quiet, row, table, viewLink, wrapped } from './parts.js';
import { Profile } from './profile.js';
import { at, pageOf, update, withQuery } from './route.js';
import { usersOf } from './users.js';
import { count, plural } from './words.js';

/** @typedef {import('./catalog.js').Catalog} Catalog */
/** The view over whose events a service is profiled, the service's join keys, and the control that selects another view. */
/** @typedef {{view: string | undefined, keys: string[], control: import('./dom.js').Child}} Spine */

/** @type {import('./parts.js').Section} */
export const services = {
  name: 'Services',
  key: 'v',
  every: 15,
  skipsNames: true,
  async show([name, feature], query) {
    const catalog = await readCatalog();
    if (name) return one(catalog, name, feature, query.get('events'));
    const title = head('Services', 'The input features of models.');
    if (!catalog.services.length) return [title, empty('No feature services yet.', 'covey apply -f services.yaml')];
    const listed = catalog.services.filter((it) => !ownerOf(it));
    const generated = catalog.services.filter(ownerOf);
    const own = await Promise.all(listed.map(({ name }) => ownFeatures(catalog, name)));
    return [
      title,
      listed.length > 0 &&
        card(
          'Services',
          table(listed, {
            service: ({ name, description }) => wrapped(link('services', name), h('small', description)),
            views: (service) => wrapped(viewLinks(service)),
            '#features': (_, index) => count(own[index].length),
            '#request features': ({ request }) => count(list(request).length),
          }),
        ),
      generated.length > 0 &&
        fold(
          plural(generated.length, 'generated service'),
          card('Generated services', table(generated, { service: ({ name }) => link('services', name), 'part of': ownerLink })),
        ),
    ];
  },
};

/** The stream, table or endpoint that a service was generated for. @param {any} service */
const ownerOf = ({ name }) => names.owners.get(`service/${name}`) ?? '';
/** @param {any} service */
const ownerLink = (service) => ownerOf(service) && h('a', { href: pageOf(ownerOf(service)) }, ownerOf(service).split('/')[1]);

/**
 * The features of a service, without those that only serve to compute the expressions of a training set.
 * @param {Catalog} catalog
 * @param {string} name
 */
async function ownFeatures(catalog, name) {
  const features = catalog.ofService(name);
  if (!names.trained.has(name)) return features;
  const candidates = features.filter((it) => !names.intermediates.has(it.name));
  // Only a model records which of the request's columns are features themselves.
  const newest = list((await tryCall('Registry/ListVersions', { model: name }))?.versions).at(-1);
  const inputs = [...new Set(list(newest?.spec.signature).map((it) => featureOfInput(it.name)))];
  const used = named(candidates, inputs);
  const hasAll = ofKind(features, 'transformation').every((it) => used.includes(it));
  return newest?.spec.service === name && hasAll && used.length === inputs.length ? used : candidates;
}

/** @param {any} service */
const viewsOf = ({ views }) => [...new Set(list(views).map(({ view }) => view))];
/** @param {any} service */
const viewLinks = (service) => row(viewsOf(service).map((view) => viewLink(view)));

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
  const [users, own] = await Promise.all([usersOf(`service/${name}`), ownFeatures(catalog, name)]);
  const others = features.filter((it) => !own.includes(it));
  const profile = new Profile(spine.view, name);
  return [
    head(name, [service.description || `${plural(own.length, 'feature')}.`, ' ', lineageLink('service', name)], breadcrumbs),
    card(
      'Definition',
      facts({
        'part of': ownerLink(service),
        views: viewLinks(service),
        request: catalog.requestOf(service).map(nameOf).join(', '),
        ...annotations(service),
      }),
    ),
    spine.control,
    profile.summary('Features', own),
    others.length > 0 && fold(plural(others.length, 'intermediate value'), profile.summary('Intermediate values', others)),
    users,
    profile.preview(spine.keys, own),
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
  const options = ranked.map(({ name }) => [name, viewName(name)]);
  const note =
    viewsOf(service).includes(view) &&
    quiet(['An event sees only earlier rows, not itself. See ', viewLink(view), ' for the stored values.']);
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
