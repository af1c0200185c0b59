// The objects that use a view, a service or a feature. The lineage graph includes those that pin an earlier revision.

import { list, tryCall } from './api.js';
import { featureOfInput, named, ofKind, vectorName } from './catalog.js';
import { h } from './dom.js';
import { names, viewName } from './names.js';
import { card, facts, quiet, restricted, row } from './parts.js';
import { pageOf } from './route.js';
import { ruleInputs } from './rules.js';

/** @typedef {import('./catalog.js').Feature} Feature */

/** The kinds of users that are listed. */
const KINDS = ['view', 'service', 'dataset', 'model', 'deployment', 'pipeline'];
/** The maximum number of listed versions of one object. */
const VERSIONS_MAX = 3;

/** A card with everything downstream of these objects. @param {string[]} objects Such as `view/cards`. */
export async function usersOf(...objects) {
  const graph = await tryCall('Definitions/GetLineage');
  return usersCard(graph && downstream(graph, objects));
}

/**
 * A card with the objects that read a feature, directly or through other features.
 * @param {import('./catalog.js').Catalog} catalog
 * @param {Feature} feature
 */
export async function usersOfFeature(catalog, feature) {
  const [graph, built, deployed] = await Promise.all(
    ['Definitions/GetLineage', 'Features/ListDatasets', 'Serving/ListDeployments'].map((method) => tryCall(method)),
  );
  if (!graph) return usersCard(null);
  const { view, service, name } = feature;
  const datasets = list(built?.datasets);
  // The columns of a spine become labels and request features.
  const spined = datasets.filter(({ spec }) => view && (spec.spine?.view ?? spec.spine?.grid)?.view === view);
  const sent = spined.flatMap(({ spec }) => named(ofKind(catalog.ofService(spec.service), 'request'), [name]));
  const derived = catalog.dependents([feature, ...sent]);
  /** @type {(service: string, inputs: string[]) => boolean} */
  const reads = (service, inputs) =>
    inputs.some((input) =>
      derived.some((it) =>
        it.view ? `__${input}`.endsWith(`__${vectorName(it.view, it.name)}`) : it.service === service && it.name === input,
      ),
    );
  const owners = derived.map((it) => (it.view ? `view/${it.view}` : `service/${it.service}`));
  const candidates = downstream(graph, owners);
  const models = new Set(candidates.flatMap((id) => id.match(/^model\/(.*)@/)?.[1] ?? []));
  const listed = await Promise.all([...models].map((model) => tryCall('Registry/ListVersions', { model })));
  /** @type {(predicate: (service: string, inputs: string[]) => boolean) => string[]} */
  const versionsThat = (predicate) =>
    listed
      .flatMap((reply) => list(reply?.versions))
      .filter(({ spec }) => predicate(spec.service, inputsOf(spec)))
      .map(({ model, number }) => `model/${model}@${number}`)
      .filter((id) => candidates.includes(id));
  const versions = versionsThat(reads);
  // The API does not return earlier revisions, so inputs that only those define cannot be traced.
  const untraced = versionsThat(
    (service, inputs) => !reads(service, inputs) && inputs.some((input) => !named(catalog.ofService(service), [input]).length),
  );
  const sets = datasets
    .filter((it) => reads(it.spec.service, list(it.columns)) || (spined.includes(it) && list(it.columns).includes(name)))
    .map(({ spec, version }) => `dataset/${spec.name}@${version}`);
  const ruled = catalog.services.flatMap((service) => {
    const reading = list(deployed?.deployments).filter(({ spec }) => reads(service.name, ruleInputs(spec)));
    const served = reading.length ? downstream(graph, [`service/${service.name}`]) : [];
    return reading.map(({ spec }) => `deployment/${spec.name}`).filter((id) => served.includes(id));
  });
  const searching = list(graph.edges).filter(({ dependsOn }) => dependsOn === `column/${view}.${name}`);
  return usersCard(
    [
      ...owners.filter((id) => id !== (view ? `view/${view}` : `service/${service}`)),
      ...[...sets, ...versions, ...ruled].filter((id) => candidates.includes(id)),
      ...downstream(graph, versions),
      ...searching.map(({ object }) => object),
    ],
    untraced,
  );
}

/** The features that a model version reads. @param {any} spec */
const inputsOf = ({ signature }) => list(signature).map(({ name }) => featureOfInput(name));

/**
 * The objects that depend on these, or on a revision of one.
 * @param {any} graph
 * @param {string[]} objects
 */
function downstream(graph, objects) {
  const dependents = Map.groupBy(list(graph.edges), ({ dependsOn }) => dependsOn);
  const revisions = [...dependents.keys()].filter((id) => objects.includes(id.replace(/^revision\/([^@]*).*/, 'service/$1')));
  /** @type {Set<string>} */
  const found = new Set(revisions);
  for (const id of found) for (const { object } of dependents.get(id) ?? []) found.add(object);
  return [...found].filter((id) => !objects.includes(id));
}

/**
 * @param {string[] | null} objects
 * @param {string[]} untraced The model versions that may also be users.
 */
function usersCard(objects, untraced = []) {
  if (!objects) return card('Used by', restricted());
  // A generated service is part of its stream or endpoint.
  const listed = objects.filter((id) => !(id.startsWith('service/') && names.owners.has(id)));
  const groups = KINDS.map((kind) => [`${kind}s`, links(listed.filter((id) => id.startsWith(`${kind}/`)))]);
  const shown = [...groups, ['possibly, in an earlier revision', links(untraced)]].filter(([, lines]) => lines.length);
  return card('Used by', shown.length ? h('div.users', facts(Object.fromEntries(shown))) : quiet('Nothing that you can see.'));
}

/** @param {string} id */
const label = (id) => (id.startsWith('view/') ? viewName : String)(id.split('/')[1]);

/** A line for each object, with its newest versions. @param {string[]} objects */
function links(objects) {
  const sorted = [...new Set(objects)].sort((one, other) => one.localeCompare(other, 'en', { numeric: true }));
  return [...Map.groupBy(sorted, (id) => id.split('@')[0]).values()].map((versions) =>
    h(
      'div',
      row(versions.slice(-VERSIONS_MAX).map((id) => h('a', { href: pageOf(id) }, label(id)))),
      versions.length > VERSIONS_MAX && quiet(` and ${versions.length - VERSIONS_MAX} earlier`),
    ),
  );
}
