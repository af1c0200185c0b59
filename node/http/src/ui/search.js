// One search across all objects. It matches the lists that the API returns, and so finds only what the user may see.

import { ApiError, cachedCall, list, settled, tryCall } from './api.js';
import { Catalog, isStream } from './catalog.js';
import { renamed } from './definition.js';
import { h } from './dom.js';
import { nameOf, names, viewName } from './names.js';
import { badge, card, empty, errorNote, head } from './parts.js';
import { at, here, route, withQuery } from './route.js';
import { rulesOf } from './rules.js';
import { count, plural } from './words.js';

/** @typedef {{kind: string, name: string, href: string, details: string[]}} Entry */

/** The maximum number of results shown, and of runs requested. */
const RESULTS_MAX = 100;
/** The pause in typing after which a search starts. */
const PAUSE_MS = 150;

/** @type {(kind: string, name: string, href: string, ...details: any[]) => Entry} */
const entry = (kind, name, href, ...details) => ({ kind, name, href, details: details.flat().filter(Boolean) });

/** The entries in the response of each method. Equal matches keep this order. @type {Record<string, (reply: any) => Entry[]>} */
const LISTS = {
  'Serving/ListDeployments': ({ deployments }) =>
    list(deployments).map(({ spec }) => {
      const rules = rulesOf(spec).map(({ name, code, sql }) => `${code || name}: ${names.sql(sql)}`);
      const filter = names.sql(spec.retrieval?.filter ?? '');
      return entry('deployment', spec.name, at('deployments', spec.name), `serves ${spec.model}`, rules, filter);
    }),
  'Registry/ListModels': ({ models }) =>
    list(models).map((it) => entry('model', it.name, at('models', it.name), it.description, Object.keys(it.aliases ?? {}))),
  'Features/GetCatalog': (reply) => definitions(new Catalog(reply)),
  'Features/ListDatasets': ({ datasets }) =>
    [...new Map(list(datasets).map(({ spec }) => [spec.name, spec])).values()].map(({ name, service, label }) =>
      entry('dataset', name, at('datasets', name), `from ${service}`, label && `label ${nameOf(label)}`),
    ),
  'Sources/ListSources': ({ sources }) =>
    list(sources).map(({ source: it }) => entry('source', it.name, at('sources', it.name), `${it.from} into ${it.view}`)),
  'Monitoring/ListPipelines': ({ pipelines }) =>
    list(pipelines).map(({ name, model }) => entry('pipeline', name, at('pipelines', name), model && `retrains ${model}`)),
  'Monitoring/ListMonitors': ({ monitors }) =>
    list(monitors).map(({ name, deployment }) => entry('monitor', name, at('drift', deployment), `watches ${deployment}`)),
  'Alerting/ListAlertRules': ({ rules }) =>
    list(rules).map(({ rule }) => entry('alert rule', rule.name, at(''), rule.watch, rule.of)),
  'Tracking/ListExperiments': ({ experiments }) =>
    list(experiments).map(({ name }) => entry('experiment', name, at('runs', name))),
  'Training/ListJobs': ({ jobs }) =>
    list(jobs).map(({ id, spec }) => entry('job', id, at('jobs', id), spec?.model, spec?.algorithm)),
};

/** @param {Catalog} catalog */
function definitions({ entities, streams, views, services, features }) {
  const notes = (/** @type {any} */ it) => [it?.description, it?.owner, ...list(it?.tags)];
  const isFolded = (/** @type {import('./catalog.js').Feature} */ { name, service = '' }) =>
    names.owners.has(`service/${service}`) || (names.trained.has(service) && names.intermediates.has(name));
  return [
    ...streams.map(({ name, stored }) => entry('stream', name, at('streams', name), notes(stored))),
    ...services.map((it) => entry('service', it.name, at('services', it.name), notes(it))),
    ...views.filter((it) => !isStream(it)).map((it) => entry('view', viewName(it.name), at('features', it.name), notes(it))),
    ...features.filter((it) => !isFolded(it)).map(featureEntry),
    ...entities
      .filter(({ name }) => !names.groups.has(name))
      .map((it) => entry('entity', it.name, withQuery(at('features'), { entity: it.name }), notes(it))),
  ];
}

/** @param {import('./catalog.js').Feature} feature */
function featureEntry(feature) {
  const { name, href, view, service, declared } = feature;
  const place = view ? `in ${viewName(view)}` : `in service ${service}`;
  return entry('feature', nameOf(name), href, place, names.sql((renamed(feature) ?? feature).formula ?? ''), declared.pii && 'PII');
}

/** The newest runs whose name may contain the longest word. There are too many runs to list them all. @param {string[]} words */
async function runs(words) {
  // Every denial adds an audit record, so only a request that does not change may be denied.
  if (!(await tryCall('Tracking/SearchRuns', { limit: 1 }))) return [];
  const [longest] = words.toSorted((one, other) => other.length - one.length);
  const filter = `attributes.run_name ILIKE '%${longest.slice(0, 100).replace(/[^\p{L}\p{N}-]/gu, '_')}%'`;
  const reply = await tryCall('Tracking/SearchRuns', { filter, limit: RESULTS_MAX });
  return list(reply?.runs).map(({ id, name = id, experiment }) =>
    entry('run', name, at('runs', experiment, id), `in ${experiment}`),
  );
}

/** @type {import('./parts.js').Section} */
export const search = {
  name: 'Search',
  key: '/',
  every: 60,
  async show(_, query) {
    const [typed, kind] = [(query.get('q') ?? '').trim(), query.get('kind') ?? ''];
    if (!typed) return head('Search', 'Find any object or feature by its name, description, owner, tags or definition.');
    const words = typed.toLowerCase().split(/\s+/);
    const listed = Object.entries(LISTS).map(async ([method, entries]) => entries((await cachedCall(method)) ?? {}));
    const replies = await Promise.all([...listed, runs(words)].map(settled));
    const failure = replies.find((reply) => reply instanceof ApiError);
    const found = replies
      .flatMap((reply) => (reply instanceof ApiError ? [] : reply))
      .map((each) => ({ ...each, score: score(each, words) }))
      .filter(({ score }) => score > 0)
      .sort((one, other) => other.score - one.score);
    const shown = found.filter((each) => !kind || each.kind === kind);
    const filter = (/** @type {[string, Entry[]]} */ [value, { length }]) =>
      h('a', { href: here({ kind: value }), 'aria-current': value === kind && 'true' }, `${value || 'all'} ${count(length)}`);
    const result = (/** @type {Entry} */ { kind, name, href, details }) =>
      h('li', badge(kind), h('div', h('a', { href }, marked(name, words)), h('p.note', marked(details.join(' · '), words))));
    return [
      head('Search', `${plural(found.length, 'result')} for “${typed}”.`),
      failure && errorNote(`Some objects could not be searched: ${failure.message}`),
      found.length > 0 && h('div.filters', filter(['', found]), [...Map.groupBy(found, ({ kind }) => kind)].map(filter)),
      shown.length
        ? card(
            'Results',
            shown.length > RESULTS_MAX ? `the best ${RESULTS_MAX}` : '',
            h('ul.problems.results', shown.slice(0, RESULTS_MAX).map(result)),
          )
        : empty('Nothing that you can see matches every word.'),
    ];
  },
};

/**
 * How well an entry matches; 0 unless it has every word.
 * @param {Entry} entry
 * @param {string[]} words
 */
function score({ kind, name, details }, words) {
  const [title, rest] = [name.toLowerCase(), details.join(' ').toLowerCase()];
  const weight = (/** @type {string} */ word) => {
    if (title === word || title.endsWith(`.${word}`)) return 8;
    if (title.includes(word)) return title.startsWith(word) ? 4 : 3;
    return kind.split(' ').includes(word) ? 2 : Number(rest.includes(word));
  };
  return words.reduce((product, word) => product * weight(word), 1);
}

/** Highlights the words in a text. @type {(text: string, words: string[]) => import('./dom.js').Child} */
function marked(text, words) {
  const pattern = new RegExp(`(${words.map((word) => word.replace(/\W/g, '\\$&')).join('|')})`, 'i');
  return text.split(pattern).map((part, index) => (index % 2 ? h('mark', part) : part));
}

/** @type {number | undefined} */
let pending;

/** The menu's search field. Typing shows the results, and Enter moves to the first. */
export function searchField() {
  const open = () => {
    const href = withQuery(at('search'), { q: field.value });
    if (route().path[0] === 'search') location.replace(href);
    else location.hash = href;
  };
  const oninput = () => {
    clearTimeout(pending);
    pending = setTimeout(open, PAUSE_MS);
  };
  const onkeydown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === 'Escape') field.blur();
    if (event.key !== 'Enter' || event.isComposing) return;
    event.preventDefault();
    if (field.value !== route().query.get('q')) open();
    else /** @type {HTMLElement | null} */ (document.querySelector('.results a'))?.focus();
  };
  const props = { id: 'search', type: 'search', placeholder: 'Search (/)', 'aria-label': 'Search', autocomplete: 'off' };
  const shown = /** @type {HTMLInputElement | null} */ (document.getElementById('search'));
  const value = shown && shown === document.activeElement ? shown.value : (route().query.get('q') ?? '');
  const created = /** @type {HTMLInputElement} */ (h('input', { ...props, spellcheck: 'false', value, oninput, onkeydown }));
  // Patching keeps the element that is already shown.
  const field = shown ?? created;
  return created;
}
