// Streams, and the views that they feed.

import { list, tryCall } from './api.js';
import { readCatalog } from './catalog.js';
import { h } from './dom.js';
import { nameOf } from './names.js';
import { card, empty, facts, head, link, quiet, row, table, viewLink, wrapped } from './parts.js';
import { usersOf } from './users.js';
import { freshness, sourcesOf, viewPage } from './view.js';

/** @type {import('./parts.js').Section} */
export const streams = {
  name: 'Streams',
  key: 'e',
  every: 15,
  skipsNames: true,
  async show([name, feature]) {
    const catalog = await readCatalog();
    if (name) return streamPage(catalog, name, feature);
    const title = head('Streams', 'Events that feed several feature views.');
    if (!catalog.streams.length)
      return [
        title,
        empty('No streams yet. Create one in Python:', 'client.events("payments", frame, id="payment_id", time="ts")'),
      ];
    const profiles = await Promise.all(
      catalog.streams.map(({ name, stored }) => stored && tryCall('Features/ProfileView', { view: name })),
    );
    return [
      title,
      card(
        'Streams',
        table(catalog.streams, {
          stream: ({ name, stored }) => wrapped(link('streams', name), h('small', stored?.description)),
          'event key': (stream) => eventKey(stream) || '–',
          views: (stream) => wrapped(viewLinks(stream)),
          'newest event': ({ stored }, index) => (stored ? freshness(profiles[index], stored) : quiet('see its views')),
        }),
      ),
    ];
  },
};

/** @param {any} stream */
const eventKey = ({ stored, views }) => list((stored ?? views[0]).eventKey).map(nameOf).join(', ');
/** @param {any} stream */
const viewLinks = ({ views }) => row(list(views).map(({ name }) => viewLink(name)));

/**
 * @param {import('./catalog.js').Catalog} catalog
 * @param {string} name
 * @param {string} [feature]
 */
export async function streamPage(catalog, name, feature) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/streams', 'Streams']]);
  const stream = catalog.streams.find((stream) => stream.name === name);
  if (!stream) return head(name, 'Stream not found.', breadcrumbs);
  if (stream.stored) return viewPage(catalog, stream.stored, feature);
  const [sources, users] = await Promise.all([sourcesOf(name), usersOf(...stream.views.map(({ name }) => `view/${name}`))]);
  return [
    head(name, 'Open one of its views to see the events.', breadcrumbs),
    card('Definition', facts({ views: viewLinks(stream), 'event key': eventKey(stream), sources })),
    users,
  ];
}
