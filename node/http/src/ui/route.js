// Routes of the form `#/PATH?QUERY`. The query holds a page's selections, so that links and reloads keep them.

/** Query parameters. Empty ones are omitted, and a list repeats its name. */
/** @typedef {Record<string, string | number | string[] | null | undefined>} Query */

/**
 * The URL of a route.
 * @param {(string | number)[]} path
 */
export const at = (...path) => `#/${path.map((part) => encodeURIComponent(part)).join('/')}`;

/** The path segments and query of the current route. */
export function route() {
  const [path, ...rest] = location.hash.replace(/^#\/?/, '').split('?');
  const query = new URLSearchParams(rest.join('?'));
  try {
    return { path: path.split('/').map(decodeURIComponent), query };
  } catch {
    return { path: [''], query };
  }
}

/**
 * A URL with these query parameters set.
 * @param {string} href
 * @param {Query} changes
 */
export function withQuery(href, changes) {
  const [path, ...rest] = href.split('?');
  const query = new URLSearchParams(rest.join('?'));
  for (const [name, values] of Object.entries(changes)) {
    query.delete(name);
    for (const value of [values ?? ''].flat()) if (value !== '') query.append(name, String(value));
  }
  return query.size ? `${path}?${query}` : path;
}

/** The current URL with these query parameters set. @param {Query} changes */
export const here = (changes) => withQuery(location.hash, changes);

/** Sets query parameters of the current page. @param {Query} changes */
export const update = (changes) => void (location.hash = here(changes));

/**
 * The URL of an object that the API names as `KIND/NAME` or `KIND/NAME@VERSION`; undefined if it has no page.
 * @param {string} object
 * @returns {string | undefined}
 */
export function pageOf(object) {
  const [kind, label = ''] = object.split(/\/(.*)/);
  const [name, version] = label.split('@');
  const versioned = version ? [name, version] : [name];
  return new Map([
    ['cluster', at('cluster')],
    ['node', at('cluster')],
    ['group', at('cluster', name)],
    ['call', at('usage')],
    ['source', at('sources', name)],
    ['entity', withQuery(at('features'), { entity: name })],
    ['view', at('features', name)],
    ['column', at('features', name.replace(/\.[^.]*$/, ''))],
    ['service', at('services', name)],
    ['revision', at('services', name)],
    ['dataset', at('datasets', ...versioned)],
    ['job', at('jobs', label)],
    ['model', at('models', ...versioned)],
    ['alias', at('models', name)],
    ['pipeline', at('pipelines', name)],
    ['deployment', at('deployments', name)],
  ]).get(kind);
}
