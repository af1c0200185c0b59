// Datasets: their versions, definitions and staleness.

import { call, list } from './api.js';
import { h } from './dom.js';
import { nameOf, names } from './names.js';
import { badge, card, chips, empty, facts, fold, head, lineageLink, link, quiet, row, table, time, viewLink } from './parts.js';
import { at } from './route.js';
import { bytes, count, duration, minute, number, plural } from './words.js';

/** @type {import('./parts.js').Section} */
export const datasets = {
  name: 'Datasets',
  key: 'd',
  every: 15,
  async show([name, version]) {
    const found = list((await call('Features/ListDatasets', { name })).datasets);
    const newestFirst = found.sort((one, other) => number(other.version) - number(one.version));
    if (name) return one(name, newestFirst, version);
    const all = [...Map.groupBy(newestFirst, ({ spec }) => spec.name)].sort(([one], [other]) => one.localeCompare(other));
    const title = head('Datasets', 'Point-in-time training sets, with their newest version.');
    if (!all.length) return [title, empty('No datasets yet. Define one in YAML, then apply it.', 'covey apply -f dataset.yaml')];
    return [
      title,
      card(
        'Datasets',
        table(
          all.map(([, versions]) => ({ ...versions[0], versions: versions.length })),
          {
            dataset: ({ spec }) => link('datasets', spec.name),
            service: ({ spec }) => spec.service,
            label: ({ spec }) => nameOf(spec.label || '–'),
            '#versions': ({ versions }) => count(versions),
            ...COLUMNS,
          },
        ),
      ),
    ];
  },
};

/** @param {any} dataset */
const state = ({ erasedAtMicros, staleFeatures }) =>
  erasedAtMicros ? badge('erased', 'bad') : staleFeatures ? badge('stale', 'warn') : badge('current', 'good');

/** The table columns that describe one version. @type {Record<string, (dataset: any) => import('./dom.js').Child>} */
const COLUMNS = {
  '#rows': ({ rows }) => count(rows),
  '#size': ({ artifact }) => (artifact ? bytes(artifact.bytes) : '–'),
  definitions: state,
  created: ({ createdAtMicros }) => time(createdAtMicros),
};

/** The origin of a dataset's rows, and their time range. @param {any} spine */
function spineFacts({ view, served, file } = {}) {
  const bound = (/** @type {string | undefined} */ micros) => {
    const isOpen = micros === undefined ? !view : Number.isNaN(new Date(number(micros) / 1e3).getTime());
    return isOpen ? '' : minute(micros);
  };
  return {
    spine: view
      ? ['view ', viewLink(view.view)]
      : served
        ? ['prediction log of ', link('deployments', served.deployment)]
        : 'uploaded file',
    filter: view?.filter ? h('code', names.sql(view.filter)) : '',
    ...(!file && { from: bound((view ?? served)?.fromMicros), until: bound((view ?? served)?.untilMicros) }),
  };
}

/**
 * @param {string} name
 * @param {any[]} versions Newest first.
 * @param {string | undefined} wanted Defaults to the newest.
 */
function one(name, versions, wanted) {
  const breadcrumbs = /** @type {[string, string][]} */ ([['#/datasets', 'Datasets']]);
  const dataset = versions.find(({ version }) => !wanted || version === wanted);
  if (!dataset) return head(wanted ? `${name}@${wanted}` : name, 'Dataset not found.', breadcrumbs);
  const { spec, version, labelPolicy, staleFeatures, erasedAtMicros } = dataset;
  const title = `${name}@${version}`;
  const tag = (/** @type {string} */ column) =>
    list(dataset.masked).includes(column)
      ? 'masked'
      : list(dataset.personal).includes(column)
        ? 'PII'
        : column === spec.label && 'label';
  const tagged = (/** @type {string[]} */ columns) => chips(columns.map((it) => [nameOf(it), ' ', quiet(tag(it))]));
  const intermediates = list(dataset.columns).filter((it) => names.trained.has(spec.service) && names.intermediates.has(it));
  return [
    head(
      title,
      [
        state(dataset),
        ` ${plural(number(dataset.rows), 'row')}, created `,
        time(dataset.createdAtMicros),
        '. ',
        lineageLink('dataset', title),
      ],
      breadcrumbs,
    ),
    erasedAtMicros && empty(`The file was erased at ${minute(erasedAtMicros)} UTC, because it contained an erased entity.`),
    staleFeatures && card('Stale features', 'added, removed or redefined since the build', chips([...new Set(staleFeatures.map(nameOf))])),
    card(
      'Definition',
      facts({
        service: [link('services', spec.service), dataset.serviceRevision && `, revision ${dataset.serviceRevision}`],
        views: row(Object.keys(dataset.viewVersions ?? {}).map((view) => viewLink(view))),
        ...spineFacts(spec.spine),
        label: nameOf(spec.label ?? ''),
        'label maturity': labelPolicy ? duration(number(labelPolicy.maturityMicros) / 1e6) : '',
        'mature until': labelPolicy ? minute(dataset.labelCutoffMicros) : '',
        'SHA-256': dataset.contentSha256 ? h('code', { title: dataset.contentSha256 }, dataset.contentSha256.slice(0, 12)) : '',
      }),
    ),
    card(
      'Columns',
      tagged(list(dataset.columns).filter((it) => !intermediates.includes(it))),
      intermediates.length > 0 && fold(plural(intermediates.length, 'intermediate value'), tagged(intermediates)),
    ),
    card(
      'Versions',
      table(versions, {
        version: (it) => h('a', { href: at('datasets', name, it.version) }, `version ${it.version}`),
        ...COLUMNS,
      }),
    ),
  ];
}
