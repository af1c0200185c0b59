// The catalog as a graph of features: their names, definitions, and the features that they are computed from.

import { call, forget, list } from './api.js';
import { nameOf, readNames, readable, viewName } from './names.js';
import { at } from './route.js';
import { identifiers } from './sql.js';
import { number, span, word } from './words.js';

/**
 * @typedef {object} Feature
 * @property {string} name
 * @property {'join key' | 'column' | 'aggregate' | 'stored' | 'request' | 'transformation'} kind
 * @property {string} href
 * @property {Feature[]} inputs
 * @property {any} declared Its message in the catalog.
 * @property {string} [formula] How it is computed.
 * @property {string} [view] The view or the service that it belongs to.
 * @property {string} [service]
 */

export class Catalog {
  /** @type {Map<string, Feature[]>} */
  #ofView = new Map();
  /** @type {Map<string, Feature[]>} */
  #ofService = new Map();

  /** @param {any} reply The response of `GetCatalog`. */
  constructor(reply) {
    this.entities = list(reply?.entities).map(readable);
    this.views = list(reply?.views).map(({ definition, ...installed }) => ({ ...installed, ...readable(definition) }));
    this.services = list(reply?.services).map(readable);
    const members = Map.groupBy(
      this.views.filter(({ stream }) => stream),
      ({ stream }) => stream,
    );
    /** Each stream, with the view that stores it, if any, and the views that it feeds. */
    this.streams = [...members].map(([name, views]) => ({
      name,
      stored: views.find(isStream),
      views: views.filter((view) => !isStream(view)),
    }));
    for (const view of [...this.views.filter(isStream), ...this.views.filter((view) => !isStream(view))]) this.#addView(view);
    for (const service of this.services) this.#addService(service);
    /** All features. Each follows its inputs. */
    this.features = [...this.#ofView.values(), ...this.#ofService.values()].flat();
  }

  /** @param {string} name */
  view = (name) => this.views.find((view) => view.name === name);
  /** @param {string} name */
  service = (name) => this.services.find((service) => service.name === name);
  /** The join keys, columns and aggregates of a view. @param {string} name */
  ofView = (name) => this.#ofView.get(name) ?? [];
  /** The features of a service, in order. @param {string} name */
  ofService = (name) => this.#ofService.get(name) ?? [];

  /** These features, and all that are computed from them. @param {Feature[]} features */
  dependents(features) {
    const found = new Set(features);
    for (const feature of this.features) if (feature.inputs.some((input) => found.has(input))) found.add(feature);
    return [...found];
  }

  /** The names under which a service expects the join keys of a view. @param {any} selection @returns {string[]} */
  keysOf({ view, keys }) {
    const renamed = new Map(Object.entries(keys ?? {}));
    return ofKind(this.ofView(view), 'join key').map(({ name }) => renamed.get(name) ?? name);
  }

  /** The join keys and request features that a caller sends. @param {any} service @returns {string[]} */
  requestOf(service) {
    const stored = ofKind(this.ofService(service.name), 'stored');
    const keys = list(service.views).flatMap((selection) => this.keysOf(selection));
    return [
      ...new Set([...keys.filter((key) => !named(stored, [key]).length), ...list(service.request).map(({ name }) => name)]),
    ];
  }

  /** @param {any} definition */
  #addView({ name: view, entity, stream, columns, aggregates }) {
    const href = (/** @type {string} */ name) => at(stream === view ? 'streams' : 'features', view, name);
    /** @type {(kind: Feature['kind']) => (declared: any) => Feature} */
    const field = (kind) => (declared) => {
      const { name } = declared;
      return { name, kind, view, declared, href: href(name), inputs: named(this.ofView(stream), [name]) };
    };
    const keys = list(this.entities.find(({ name }) => name === entity)?.joinKeys).map(field('join key'));
    const fields = [...keys, ...list(columns).map(field('column'))];
    /** @type {Feature[]} */
    const windows = list(aggregates).map((declared) => {
      const name = aggregateName(declared);
      const inputs = [...new Set([...named(fields, [declared.column, ...identifiers(declared.condition)]), ...keys])];
      return { name, kind: 'aggregate', view, declared, href: href(name), inputs, formula: formula(declared, keys) };
    });
    this.#ofView.set(view, [...fields, ...windows]);
  }

  /** @param {any} definition */
  #addService({ name: service, views, request, transformations }) {
    /** @type {Feature[]} */
    const all = [];
    /** @type {(name: string, rest: Omit<Feature, 'name' | 'href'>) => void} */
    const add = (name, rest) => void all.push({ name, service, href: at('services', service, name), ...rest });
    for (const selection of list(views)) {
      const offered = ofKind(this.ofView(selection.view), 'column', 'aggregate');
      const lookups = named(all, this.keysOf(selection));
      for (const name of selection.features ?? offered.map(({ name }) => name)) {
        const sources = named(offered, [name]);
        const { declared = {}, formula = `latest ${nameOf(name)} in ${viewName(selection.view)}` } = sources[0] ?? {};
        const keys = Object.entries(selection.keys ?? {}).map(([key, value]) => `, with ${nameOf(key)} = ${nameOf(value)}`);
        const prefix = selection.role ? `${selection.role}__` : '';
        const inputs = [...sources, ...lookups];
        add(prefix + vectorName(selection.view, name), { kind: 'stored', declared, inputs, formula: formula + keys.join('') });
      }
    }
    for (const declared of list(request)) add(declared.name, { kind: 'request', declared, inputs: [] });
    for (const declared of list(transformations)) {
      const inputs = named(all, identifiers(declared.expression));
      add(declared.name, { kind: 'transformation', declared, inputs, formula: declared.expression });
    }
    this.#ofService.set(service, all);
  }
}

/** Reads the current catalog, and the user's names in it. */
export async function readCatalog() {
  const reply = await call('Features/GetCatalog');
  forget('Features/GetCatalog');
  await readNames(reply);
  return new Catalog(reply);
}

/** Whether a view stores a stream. @param {any} view */
export const isStream = ({ name, stream }) => name === stream;

/** @type {(features: Feature[], ...kinds: Feature['kind'][]) => Feature[]} */
export const ofKind = (features, ...kinds) => features.filter(({ kind }) => kinds.includes(kind));

/** @type {(features: Feature[], names: string[]) => Feature[]} */
export const named = (features, names) => features.filter(({ name }) => names.includes(name));

/** The name of a view's feature in a service, which omits the project. @type {(view: string, feature: string) => string} */
export const vectorName = (view, feature) => `${view.split('.').at(-1)}__${feature}`;

/** The feature behind a model input, which may be one component of a vector. @param {string} input */
export const featureOfInput = (input) => input.replace(/\[\d+\]$/, '');

/** @param {any} aggregate */
function functionName({ function: kind, quantile, count, halfLifeMicros }) {
  const name = word(kind, 'AGGREGATE_FUNCTION_').replaceAll(' ', '_');
  const percentile = String(Math.round(quantile * 1000) / 10).replace('.', '_');
  const list = { top_k: `top${count}`, last_n: `last${count}`, first_n: `first${count}`, last_n_distinct: `last${count}_distinct` }[name];
  const parts = [name === 'quantile' ? `p${percentile}` : name, number(halfLifeMicros) && span(halfLifeMicros), count && `last${count}`];
  return list ?? parts.filter(Boolean).join('_');
}

/** @param {any} aggregate */
const windowOf = ({ lifetime, windowMicros }) => (lifetime ? 'lifetime' : span(windowMicros));

/** An aggregate's declared name, or the server's default. @param {any} aggregate @returns {string} */
function aggregateName(aggregate) {
  const { name, column, offsetMicros } = aggregate;
  const offset = number(offsetMicros) && `offset_${span(offsetMicros)}`;
  return name || [column !== '*' && column, functionName(aggregate), windowOf(aggregate), offset].filter(Boolean).join('_');
}

/** @type {(aggregate: any, keys: Feature[]) => string} */
const formula = (aggregate, keys) =>
  [
    `${functionName(aggregate)}(${nameOf(aggregate.column)}) over ${windowOf(aggregate)}`,
    number(aggregate.offsetMicros) && `ending ${span(aggregate.offsetMicros)} earlier`,
    keys.length && `by ${keys.map(({ name }) => nameOf(name)).join(', ')}`,
    aggregate.condition && `where ${aggregate.condition}`,
  ]
    .filter(Boolean)
    .join(' ');
