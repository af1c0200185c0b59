// The user's names for the objects and columns that feature expressions generate. URLs and requests keep the stored names.
// The Python client's `user_names.py` follows the same rules; see "Your names" in docs/reference/expressions.md.

import { ApiError, cachedCall, list } from './api.js';
import { tokens } from './sql.js';

/** Precedes the JSON in the description of a generated object. */
const MARKER = 'covey.expressions: ';
/** The end of a shortened name, and of a filtered aggregate's. */
const HASH = /_[0-9a-f]{10}$/;
/** A shortened name has more bytes than this. */
const SHORTENED_BYTES = 90;

export class Names {
  /** The user's name of each column and feature, by its stored name. @type {Map<string, string>} */
  features = new Map();
  /** The name of each generated view, which its entity shares. @type {Map<string, string>} */
  groups = new Map();
  /** The stream, table or endpoint that a generated object is folded under, both as `KIND/NAME`. @type {Map<string, string>} */
  owners = new Map();
  /** The stored features that a model reads only through a transformation. @type {Set<string>} */
  intermediates = new Set();
  /** The services of training sets. @type {Set<string>} */
  trained = new Set();
  /** The stored name of each stream's time column. @type {Map<string, string>} */
  times = new Map();
  /** The features of each source and group, with their names within a service. @type {Map<string, [any, string][]>} */
  #offered = new Map();

  /**
   * @param {any} [catalog] The response of `GetCatalog`.
   * @param {any[]} [datasets] They have the features of a service's earlier revisions.
   */
  constructor(catalog, datasets = []) {
    const entities = new Map(list(catalog?.entities).map((it) => [it.name, it]));
    const views = list(catalog?.views).flatMap(({ definition: it }) => (it.entity === it.name ? [it] : []));
    const services = list(catalog?.services);
    for (const view of views) this.#addSource(view, entities.get(view.name));
    for (const view of views) this.#addGroup(view, entities.get(view.name));
    for (const view of this.#offered.keys()) this.#addSelection({ view });
    for (const service of services) this.#addService(service);
    for (const { spec, columns } of datasets) if (this.trained.has(spec.service)) this.#addDecoded(list(columns));
    // The author of another service knows its stored features by their stored names.
    for (const service of services.filter((it) => !originOf(it)))
      for (const selection of list(service.views)) for (const [name] of this.#selected(selection)) this.features.delete(name);
  }

  /** A column or feature, or a component of a vector. @param {string} stored */
  feature(stored) {
    const [, whole = stored, part = ''] = stored.match(/^(.*)(\[[\d:]+\]|#\w+)$/s) ?? [];
    return (this.features.get(whole) ?? whole) + part;
  }

  /** SQL with the user's names. @param {string} sql */
  sql = (sql) => tokens(sql).map(this.token).join('');

  /** A part of SQL with the user's name, if it has a name. @param {[string, string?]} token */
  token = ([text, name = '']) => (this.features.has(name) ? `"${this.features.get(name)}"` : text);

  /** @type {(stored: string, name: string) => void} */
  #add = (stored, name) => void (stored === name || this.features.has(stored) || this.features.set(stored, name));

  /** @param {string[]} stored */
  #addDecoded(stored) {
    for (const name of stored) this.#add(name, decoded(name));
  }

  /** Adds a computed column or key, whose name ends in a hash of its SQL. @param {string} stored */
  #addComputed(stored) {
    this.#add(stored, decoded(stored).replace(HASH, ''));
  }

  /** Adds a view if it has events or a table. @param {any} view @param {any} entity */
  #addSource({ name: view, columns }, entity) {
    const origin = originOf(entity) ?? (entity?.events?.time && { kind: 'events', ...entity.events });
    if (!origin?.kind) return;
    for (const { name } of [...list(entity.joinKeys), ...list(columns)]) {
      this.#add(name, unshortened(name, list(origin.long_names ?? origin.longNames)) ?? decoded(name));
      if (origin.kind === 'events' && this.feature(name) === origin.time) this.times.set(view, name);
    }
    this.owners.set(`entity/${view}`, `view/${view}`);
    this.#offered.set(
      view,
      list(columns).map((it) => [it, this.feature(it.name)]),
    );
  }

  /** Adds a view if it has the windows of `events.by(KEYS)`. @param {any} view @param {any} entity */
  #addGroup({ name: view, stream = '', description, aggregates, computed, joined }, entity) {
    const formulas = [...list(computed), ...list(joined)].map(({ name }) => name);
    const stored = list(entity?.joinKeys).map(({ name }) => name);
    const described = stored.map((name) => (formulas.includes(name) ? name : this.feature(name)));
    if (!this.#offered.has(stream) || description !== `Windows over ${local(stream)} by ${described.join(', ')}`) return;
    for (const name of formulas) this.#addComputed(name);
    const keys = stored.map((name) => this.feature(name));
    const columns = list(this.#offered.get(stream)).map(([, name]) => name);
    for (const { name = '', column, condition } of list(aggregates)) {
      // A hash tells a window from one with another filter or expression, and from a column.
      const isHashed = formulas.includes(column);
      const stem = decoded(name).replace(HASH, '');
      this.#add(name, condition ? `${stem} where ${this.sql(condition)}` : isHashed || columns.includes(stem) ? stem : decoded(name));
    }
    this.groups.set(view, `${stream} by ${keys.join(' and ')}`);
    for (const kind of ['view', 'entity']) this.owners.set(`${kind}/${view}`, `view/${stream}`);
    this.#offered.set(
      view,
      list(aggregates).flatMap((it) => (it.name ? [[it, [...keys, this.feature(it.name)].join('_')]] : [])),
    );
  }

  /** @param {any} service */
  #addService(service) {
    const origin = originOf(service);
    if (!origin) return;
    const { name, views, request, transformations } = service;
    const project = name.slice(0, -local(name).length);
    if ('label' in origin) this.trained.add(name);
    else if (origin.endpoint) this.owners.set(`service/${name}`, `deployment/${project}${origin.endpoint}`);
    else this.owners.set(`service/${name}`, `view/${project}${origin.source}`);
    const keys = list(views).flatMap((it) => Object.values(it.keys ?? {}));
    for (const { name: computed } of list(transformations)) if (keys.includes(computed)) this.#addComputed(computed);
    this.#addDecoded([...list(request), ...list(transformations)].map((it) => it.name));
    for (const selection of list(views)) this.#addSelection(selection);
  }

  /**
   * Names stored features as expressions do: after the joined values, the source, the keys and the window or column.
   * @param {any} selection
   */
  #addSelection(selection) {
    const { view, keys = {} } = selection;
    const joined = Object.keys(keys)
      .sort()
      .map((key) => this.feature(keys[key]));
    const source = local((this.owners.get(`view/${view}`) ?? view).replace('view/', ''));
    const prefix = joined.length || !this.groups.has(view) ? [...joined, source] : [];
    for (const [stored, declared, name] of this.#selected(selection)) {
      this.#add(stored, [...prefix, name].join('_'));
      if (declared.dataType !== 'DATA_TYPE_VECTOR') this.intermediates.add(stored);
    }
  }

  /** Each selected feature's name in the service, declaration and name in the view. @param {any} selection */
  #selected({ view, role, features }) {
    const offered = list(this.#offered.get(view)).filter(([{ name }]) => !features || features.includes(name));
    return offered.map(([it, name]) => [[role, local(view), it.name].filter(Boolean).join('__'), it, name]);
  }
}

/** The arguments that an object was generated from, if it was. @param {any} definition */
function originOf(definition) {
  const start = definition?.description?.indexOf(MARKER) ?? -1;
  try {
    return start < 0 ? undefined : { ...JSON.parse(definition.description.slice(start + MARKER.length)) };
  } catch {
    return undefined;
  }
}

/** A definition whose description lacks those arguments. @param {any} definition */
export const readable = (definition) =>
  originOf(definition) ? { ...definition, description: definition.description.split(MARKER)[0].trim() } : definition;

/** An object's name without its project. @param {string} name */
const local = (name) => name.slice(name.lastIndexOf('.') + 1);

/** Reverses the escaping of a reserved name. @param {string} stored */
function decoded(stored) {
  try {
    return stored.startsWith('~') ? decodeURIComponent(stored.slice(1)) : stored;
  } catch {
    return stored;
  }
}

/** The only one of a source's long names that starts like a shortened column. @param {string} stored @param {string[]} long */
function unshortened(stored, long) {
  if (!HASH.test(stored) || new Blob([stored]).size <= SHORTENED_BYTES) return undefined;
  const start = decoded(stored.replace(HASH, '').replace(/(%\w{0,2})+$/, ''));
  const matches = long.filter((name) => name.startsWith(start));
  return matches.length === 1 ? matches[0] : undefined;
}

/** The names in the newest catalog that a page has read. */
export let names = new Names();

/** Reads the names of a catalog. @param {any} catalog */
export async function readNames(catalog) {
  const current = new Names(catalog);
  const built = current.trained.size ? await optional('Features/ListDatasets') : null;
  names = built ? new Names(catalog, list(built.datasets)) : current;
}

/** Reads the names of a recent catalog. */
export const loadNames = async () => readNames(await optional('Features/GetCatalog'));

/** A response without which pages show stored names. @param {string} method */
const optional = (method) =>
  cachedCall(method).catch((failure) => {
    if (failure instanceof ApiError && !failure.isUnanswered) return null;
    throw failure;
  });

/** The user's name of a column or feature. @param {string} stored */
export const nameOf = (stored) => names.feature(stored);

/** The user's name of a view or entity. @param {string} stored */
export const viewName = (stored) => names.groups.get(stored) ?? stored;

/** The user's name of a model input, which must not look like the model's output. @param {string} stored */
export const inputName = (stored) =>
  stored !== 'prediction' && nameOf(stored) === 'prediction' ? 'prediction (input)' : nameOf(stored);

/** A segment, `COLUMN=VALUE`, with the user's name. @param {string} segment */
export const segmentName = (segment) => segment.replace(/^[^=]*/, nameOf);
