// One feature view or stored stream.

import { list, tryCall } from './api.js';
import { isStream, ofKind } from './catalog.js';
import { annotations } from './definition.js';
import { h } from './dom.js';
import { featurePage } from './feature.js';
import { deadLetters } from './letters.js';
import { nameOf, viewName } from './names.js';
import { badge, card, facts, head, lineageLink, link, quiet, row, tiles, time } from './parts.js';
import { Profile } from './profile.js';
import { at } from './route.js';
import { usersOf } from './users.js';
import { ago, count, minute, number, span } from './words.js';

/**
 * @param {import('./catalog.js').Catalog} catalog
 * @param {any} view
 * @param {string} [feature] Shows this feature instead.
 */
export async function viewPage(catalog, view, feature) {
  const { name, entity, stream } = view;
  const [section, title] = isStream(view) ? ['streams', 'Streams'] : ['features', 'Features'];
  /** @type {[string, string][]} */
  const breadcrumbs = [[at(section), title]];
  const features = catalog.ofView(name);
  if (feature) return featurePage(catalog, features, feature, [...breadcrumbs, [at(section, name), viewName(name)]]);
  const [current, letters, users, sources] = await Promise.all([
    tryCall('Features/ProfileView', { view: name }),
    deadLetters(name),
    usersOf(`view/${name}`),
    sourcesOf(name),
  ]);
  const profile = new Profile(name);
  const whole = profile.reply?.complete ? profile.reply : null;
  const [oldest, latest] = [whole?.oldestMicros, current?.complete ? current : (whole ?? current)];
  const limit = (/** @type {any} */ micros) => (number(micros) ? span(micros) : 'unlimited');
  const about = view.description || (isStream(view) ? 'A stored stream.' : `Entity: ${entity}.`);
  return [
    head(viewName(name), [about, ' ', lineageLink('view', name)], breadcrumbs),
    current &&
      tiles(
        ['Events', profile.events, oldest && `since ${minute(oldest)}`],
        isStream(view)
          ? ['Derived views', count(catalog.views.filter((it) => it.stream === name).length - 1), '']
          : ['Entities', entitiesOf(current), ''],
        ['Newest event', freshness(latest, view), latest.newestMicros && minute(latest.newestMicros)],
      ),
    card(
      'Definition',
      facts({
        'stored as': viewName(name) === name ? '' : h('code', name),
        entity: viewName(entity),
        stream: stream && !isStream(view) ? link('streams', stream) : '',
        'event key': list(view.eventKey).map(nameOf).join(', '),
        sources,
        TTL: limit(view.ttlMicros),
        retention: limit(view.retentionMicros),
        schema: [`version ${view.schemaVersion}, ${ago(view.changedAtMicros)}`, !view.active && badge('propagating', 'warn')],
        ...annotations(view),
      }),
    ),
    profile.summary('Window aggregates', ofKind(features, 'aggregate')),
    profile.summary('Columns', ofKind(features, 'join key', 'column')),
    users,
    profile.preview([], features),
    letters,
  ];
}

/** Links to the sources that write to a view or stream. @param {string} name */
export async function sourcesOf(name) {
  const writing = list((await tryCall('Sources/ListSources'))?.sources).filter(({ source }) => source.view === name);
  return writing.length ? row(writing.map(({ source }) => link('sources', source.name))) : '';
}

/** @param {any} profile */
export const entitiesOf = (profile) => (profile ? `${count(profile.entities)}${profile.complete ? '' : ' or more'}` : '–');

/**
 * The age of the newest row, and whether it has expired.
 * @param {any} profile
 * @param {any} definition
 */
export function freshness(profile, { ttlMicros }) {
  if (!profile) return quiet('restricted');
  const newest = profile.newestMicros;
  if (newest === undefined) return quiet('none yet');
  const isExpired = number(ttlMicros) && number(newest) + number(ttlMicros) < Date.now() * 1e3;
  return [time(newest), isExpired ? badge('expired', 'warn') : null];
}
