// Web UI entry point: routing, polling and sign-in.

import { ALL_PROJECTS, ARRIVED, ApiError, call, chosenProject, list, project, stale, token, tryCall } from './api.js';
import { audit } from './audit.js';
import { cluster } from './cluster.js';
import { choice } from './controls.js';
import { datasets } from './datasets.js';
import { deployments } from './deployments.js';
import { h, show } from './dom.js';
import { drift } from './drift.js';
import { features } from './features.js';
import { jobs } from './jobs.js';
import { lineage } from './lineage.js';
import { clearSamples, needsSecondSample, sample } from './live.js';
import { endLogin, finishLogin, hasSession, listIssuers, startLogin } from './login.js';
import { models } from './models.js';
import { loadNames } from './names.js';
import { overview } from './overview.js';
import { badge, empty, head, prose } from './parts.js';
import { pipelines } from './pipelines.js';
import { at, route } from './route.js';
import { runs } from './runs.js';
import { search, searchField } from './search.js';
import { services } from './services.js';
import { sources } from './sources.js';
import { streams } from './streams.js';
import { usage } from './usage.js';
import { startWaiting, stopWaiting } from './waiting.js';

/** @typedef {import('./parts.js').Section} Section */

/** Sections by the first segment of their route, in navigation groups. @type {Record<string, Section>[]} */
const GROUPS = [
  { '': overview, cluster },
  { sources, streams, features, services, datasets },
  { jobs, runs, models, pipelines },
  { deployments, drift },
  { lineage, usage, audit },
];
const SECTIONS = new Map([...GROUPS, { search }].flatMap((group) => Object.entries(group)));

/** The theme's key in local storage. */
const THEME_KEY = 'covey-colours';

/** The pause before a failed request is repeated. */
const RETRY_SECONDS = 3;

const side = /** @type {HTMLElement} */ (document.getElementById('side'));
const content = /** @type {HTMLElement} */ (document.getElementById('content'));

/** The route currently rendered. */
let shown = '';
/** @type {number | undefined} */
let next;
/** @type {{name: string, who: any, projects: string[]}} */
let session = { name: '', who: null, projects: [] };

/** Whether the node has said who the user is, or that it needs credentials. No page loads before. */
let isIdentified = false;

/** A URL without its query. @param {string} address */
const pathOf = (address) => address.split('?')[0];

/** Fetches and renders the current route. */
async function refresh() {
  if (!isIdentified) return;
  clearTimeout(next);
  const { path, query } = route();
  const section = SECTIONS.get(path[0]);
  const address = location.hash;
  const started = performance.now();
  if (address !== shown || !content.firstChild) content.setAttribute('aria-busy', 'true');
  startWaiting({ isBackground: !content.hasAttribute('aria-busy') });
  // Live charts also cover the time spent on other pages, which do not depend on this call.
  if (!section?.isLive) sample().catch(() => null);
  const found = section
    ? await load(section, path.slice(1), query).catch(errorView)
    : [head('Page not found', 'This URL does not match any section.'), h('p', h('a', { href: '#/' }, 'Go to the overview'))];
  if (address !== location.hash) return;
  if (pathOf(address) !== pathOf(shown)) content.replaceChildren();
  show(content, [stale.at >= started && staleBanner(), found]);
  content.removeAttribute('aria-busy');
  stopWaiting();
  shown = address;
  document.title = [...path.filter(Boolean).reverse(), session.name, 'Covey'].filter(Boolean).join(' · ');
  clearTimeout(next);
  // Retrying would not help, and every denial adds an audit record.
  if (content.querySelector('.denied')) return;
  const usual = section?.isLive && needsSecondSample() ? 1 : (section?.every ?? 60);
  const seconds = content.querySelector('.retrying') ? RETRY_SECONDS : usual;
  next = setTimeout(() => document.hidden || refresh(), seconds * 1e3);
}

/** @type {(section: Section, path: string[], query: URLSearchParams) => Promise<import('./dom.js').Child>} */
async function load(section, path, query) {
  if (!section.skipsNames) await loadNames();
  return section.show(path, query);
}

/** The warning above a page that shows the node's local state. */
function staleBanner() {
  const seconds = Math.ceil(stale.milliseconds / 1e3);
  const age = Number.isNaN(seconds) ? 'of unknown age' : `up to ${seconds} s old`;
  return h(
    'p.failure',
    { role: 'status' },
    `No quorum has confirmed this node's state. This page shows local state, which is ${age}. `,
    h('code', 'covey doctor'),
    ' names the unreachable nodes.',
  );
}

/**
 * Renders an API error in place of a section.
 * @param {unknown} failure
 */
function errorView(failure) {
  if (!(failure instanceof ApiError)) {
    reportError(failure);
    return [head('This page could not be shown', 'The web UI has a fault.'), empty(String(failure))];
  }
  if (failure.code === 'unauthenticated') return loginForm(failure.message);
  if (failure.code === 'permission_denied')
    return h('div.denied', head('Permission denied', 'Your role does not allow this.'), h('p', prose(failure.message)));
  const title = new Map([
    ['not_found', 'Not found'],
    ['invalid_argument', 'Invalid URL'],
  ]).get(failure.code);
  if (title) return [head(title, prose(failure.message)), h('p', h('a', { href: '#/' }, 'Go to the overview'))];
  return [head('Request failed', h('span.retrying', 'Retrying automatically.')), empty(failure.message, 'covey status')];
}

/**
 * The sign-in form.
 * @param {string} reason Why the current credentials were rejected, if there are any.
 * @param {string} [failure] Why single sign-on failed.
 */
async function loginForm(reason, failure) {
  const error = failure ?? (token.get() || hasSession() ? reason : '');
  const issuers = await listIssuers();
  const signOn = (/** @type {string} */ issuer) => {
    token.set('');
    startLogin(issuer).catch(async ({ message }) => content.replaceChildren(await loginForm(reason, message)));
  };
  const field = /** @type {HTMLInputElement} */ (
    h('input', { id: 'token', type: 'password', autocomplete: 'off', required: true, spellcheck: 'false' })
  );
  const signIn = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const typed = /** @type {HTMLInputElement} */ (document.getElementById('token'));
    const text = typed.value.trim();
    typed.value = '';
    await changeUser(text);
  };
  return h(
    'form.login.denied',
    { onsubmit: signIn },
    h('h1', 'Sign in'),
    issuers.map(({ name, issuer }) => h('button', { type: 'button', onclick: () => signOn(issuer) }, `Continue with ${name}`)),
    h('p', issuers.length ? 'Or use a token. Credentials are stored for this tab only.' : 'This cluster requires a token. It is stored for this tab only.'),
    h('label', { for: 'token' }, 'Token'),
    field,
    h('button', 'Sign in'),
    error && h('p.error', { role: 'alert' }, error),
    h('p.quiet', 'An administrator can create a token with:'),
    h('code', 'covey token create my-browser --role viewer --expires 30d'),
  );
}

/** Signs in with a token, or out with an empty one. @param {string} text */
function changeUser(text) {
  endLogin();
  token.set(text);
  clearSamples();
  return initialize();
}

/** Identifies the user and renders the whole UI. @param {string} [failure] Why single sign-on failed. */
async function initialize(failure) {
  shown = '';
  clearTimeout(next);
  startWaiting({ isBackground: false });
  // The user may not be a member of the chosen project.
  project.name = '';
  const who = await call('Access/WhoAmI').catch((error) => error);
  isIdentified = !who.isUnanswered;
  if (!isIdentified) {
    menu();
    show(content, await errorView(who));
    stopWaiting();
    next = setTimeout(() => initialize(failure), RETRY_SECONDS * 1e3);
    return;
  }
  const isAuthenticated = who.code !== 'unauthenticated';
  const [status, listed] = await Promise.all(
    ['Cluster/GetStatus', 'Projects/ListProjects'].map((method) => (isAuthenticated ? tryCall(method).catch(() => null) : null)),
  );
  const projects = list(listed?.projects).map(({ name }) => name);
  project.name = chosenProject() || (projects.length > 1 ? ALL_PROJECTS : (who.project ?? ''));
  session = { name: status?.name ?? '', who: who instanceof ApiError ? null : who, projects };
  menu();
  if (isAuthenticated) return refresh();
  content.replaceChildren(await loginForm(who.message, failure));
  stopWaiting();
}

/** The project selector, if the user has a choice. That includes leaving a project that a link has named. */
function projectChoice() {
  const { projects } = session;
  if (!project.name || projects.every((name) => name === project.name)) return null;
  // The objects in the route belong to the previous project.
  const open = (/** @type {string} */ name) => location.assign(`?${new URLSearchParams({ project: name })}${at(route().path[0])}`);
  const options = projects.map((name) => /** @type {[string, string]} */ ([name, name]));
  return choice('Project', projects.length > 1 ? [[ALL_PROJECTS, 'all'], ...options] : options, project.name, open);
}

/** Renders the navigation and highlights the current section. */
function menu() {
  const [current] = route().path;
  const { name, who } = session;
  const entry = (/** @type {[string, Section]} */ [first, { name, key }]) =>
    h('a', { href: at(first), 'aria-current': first === current ? 'page' : null, 'aria-keyshortcuts': key }, name);
  show(side, [
    h('a.name', { href: '#/' }, h('img', { src: 'page/icon.svg', alt: '', width: 26, height: 26 }), h('span', name || 'Covey')),
    searchField(),
    projectChoice(),
    h(
      'nav',
      { 'aria-label': 'Sections' },
      GROUPS.map((group) => h('div', Object.entries(group).map(entry))),
    ),
    h(
      'footer',
      who && h('p', who.name, ' ', who.role && badge(who.role), who.project && ` in ${who.project}`),
      (token.get() || hasSession()) && h('button', { onclick: () => changeUser('') }, 'Sign out'),
      h('button', { onclick: cycleTheme }, `Theme: ${document.documentElement.dataset.theme ?? 'system'}`),
      h('p', h('a', { href: 'openapi.json' }, 'API')),
    ),
  ]);
  // On a narrow screen, the sections are a row that scrolls.
  const link = side.querySelector('[aria-current]')?.getBoundingClientRect();
  if (link) side.querySelector('nav')?.scrollBy(link.left + (link.width - innerWidth) / 2, 0);
}

/** Cycles through the system, light and dark themes. */
function cycleTheme() {
  const chosen = { undefined: 'light', light: 'dark', dark: undefined }[String(document.documentElement.dataset.theme)];
  setTheme(chosen);
  if (chosen) localStorage.setItem(THEME_KEY, chosen);
  else localStorage.removeItem(THEME_KEY);
  menu();
}

/** @param {string | undefined | null} chosen */
function setTheme(chosen) {
  if (chosen) document.documentElement.dataset.theme = chosen;
  else delete document.documentElement.dataset.theme;
}

addEventListener('hashchange', () => {
  menu();
  // A new query keeps the scroll position and the focus.
  if (pathOf(location.hash) === pathOf(shown)) return void refresh();
  scrollTo(0, 0);
  refresh().then(() => document.activeElement?.id === 'search' || content.focus({ preventScroll: true }));
});
// The fragment holds the route, so the skip link must not change it.
document.querySelector('.skip')?.addEventListener('click', (event) => {
  event.preventDefault();
  content.focus();
});
document.addEventListener('visibilitychange', () => document.hidden || refresh());
addEventListener(ARRIVED, () => refresh());
addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof HTMLInputElement || event.target instanceof HTMLSelectElement;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  if (event.key === search.key) {
    event.preventDefault();
    return document.getElementById('search')?.focus();
  }
  for (const [first, { key }] of SECTIONS) if (key === event.key) location.hash = at(first);
});

setTheme(localStorage.getItem(THEME_KEY));
menu();
startWaiting({ isBackground: false });
finishLogin().then(
  () => initialize(),
  ({ message }) => initialize(message),
);
