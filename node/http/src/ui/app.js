// Web UI entry point: routing, polling and sign-in.

import { ApiError, call, token, tryCall } from './api.js';
import { audit } from './audit.js';
import { cluster } from './cluster.js';
import { deployments } from './deployments.js';
import { h, show } from './dom.js';
import { drift } from './drift.js';
import { features } from './features.js';
import { clearSamples } from './live.js';
import { models } from './models.js';
import { overview } from './overview.js';
import { at, badge, empty, head, prose } from './parts.js';
import { runs } from './runs.js';
import { usage } from './usage.js';

/** @typedef {import('./parts.js').Section} Section */

/** Sections by the first segment of their route. @type {Record<string, Section>} */
const SECTIONS = { '': overview, cluster, features, models, deployments, drift, runs, usage, audit };

/** The theme's key in local storage. */
const THEME_KEY = 'covey-colours';

const side = /** @type {HTMLElement} */ (document.getElementById('side'));
const content = /** @type {HTMLElement} */ (document.getElementById('content'));

/** The route currently rendered. */
let shown = '';
/** @type {number | undefined} */
let next;
/** @type {{name: string, who: any}} */
let session = { name: '', who: null };

/** The route segments after `#/`. */
function path() {
  try {
    return location.hash.replace(/^#\/?/, '').split('/').map(decodeURIComponent);
  } catch {
    return [''];
  }
}

/** Fetches and renders the current route. */
async function refresh() {
  clearTimeout(next);
  const [first, ...rest] = path();
  const section = SECTIONS[first];
  const address = location.hash;
  if (address !== shown) content.setAttribute('aria-busy', 'true');
  const found = section
    ? await section.show(rest).catch(errorView)
    : [head('Page not found', 'This URL does not match any section.'), h('p', h('a', { href: '#/' }, 'Go to the overview'))];
  if (address !== location.hash) return;
  if (address !== shown) content.replaceChildren();
  show(content, found);
  content.removeAttribute('aria-busy');
  shown = address;
  document.title = [...path().filter(Boolean).reverse(), session.name, 'Covey'].filter(Boolean).join(' · ');
  // Retrying would not help, and every denial adds an audit record.
  if (content.querySelector('.denied')) return;
  next = setTimeout(() => document.hidden || refresh(), (section?.every ?? 60) * 1e3);
}

/**
 * Renders an API error in place of a section.
 * @param {unknown} failure
 */
function errorView(failure) {
  if (!(failure instanceof ApiError)) throw failure;
  if (failure.code === 'unauthenticated') return loginForm(failure.message);
  if (failure.code === 'permission_denied')
    return h('div.denied', head('Permission denied', 'Your role does not allow this.'), h('p', prose(failure.message)));
  if (failure.code === 'not_found')
    return [head('Not found', prose(failure.message)), h('p', h('a', { href: '#/' }, 'Go to the overview'))];
  return [head('Request failed', 'Retrying automatically.'), empty(failure.message, 'covey status')];
}

/**
 * The sign-in form.
 * @param {string} reason
 */
function loginForm(reason) {
  const had = token.get() !== '';
  const field = /** @type {HTMLInputElement} */ (
    h('input', { id: 'token', type: 'password', autocomplete: 'off', required: true, spellcheck: 'false' })
  );
  const signIn = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const typed = /** @type {HTMLInputElement} */ (document.getElementById('token'));
    token.set(typed.value.trim());
    typed.value = '';
    await initialize();
  };
  return h(
    'form.login.denied',
    { onsubmit: signIn },
    h('h1', 'Sign in'),
    h('p', 'This cluster requires a token. It is stored for this tab only.'),
    h('label', { for: 'token' }, 'Token'),
    field,
    h('button', 'Sign in'),
    had ? h('p.error', { role: 'alert' }, reason) : null,
    h('p.quiet', 'An administrator can create a token with:'),
    h('code', 'covey token create my-browser --role viewer --expires 30d'),
  );
}

/** Identifies the user and renders the whole UI. */
async function initialize() {
  clearSamples();
  shown = '';
  const who = await call('Access/WhoAmI').catch((error) => error);
  const isAuthenticated = who.code !== 'unauthenticated';
  const status = isAuthenticated && (await tryCall('Cluster/GetStatus').catch(() => null));
  session = { name: status?.name ?? '', who: who instanceof ApiError ? null : who };
  menu();
  if (isAuthenticated) await refresh();
  else content.replaceChildren(loginForm(who.message));
}

/** Renders the navigation and highlights the current section. */
function menu() {
  const [current] = path();
  const { name, who } = session;
  const signOut = () => {
    token.set('');
    initialize();
  };
  show(side, [
    h('a.name', { href: '#/' }, h('img', { src: 'page/icon.svg', alt: '', width: 26, height: 26 }), h('span', name || 'Covey')),
    h(
      'nav',
      { 'aria-label': 'Sections' },
      Object.entries(SECTIONS).map(([first, section], index) =>
        h('a', { href: at(first), 'aria-current': first === current ? 'page' : null, title: `Key ${index + 1}` }, section.name),
      ),
    ),
    h(
      'footer',
      who && h('p', who.name, ' ', who.role && badge(who.role)),
      token.get() && h('button', { onclick: signOut }, 'Sign out'),
      h('button', { onclick: cycleTheme }, `Theme: ${document.documentElement.dataset.theme ?? 'system'}`),
      h('p', h('a', { href: 'openapi.json' }, 'API')),
    ),
  ]);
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
  // On a phone the sections are a row that scrolls.
  side.querySelector('[aria-current]')?.scrollIntoView({ inline: 'center' });
  scrollTo(0, 0);
  refresh().then(() => content.focus({ preventScroll: true }));
});
document.addEventListener('visibilitychange', () => document.hidden || refresh());
addEventListener('keydown', (event) => {
  const isTyping = event.target instanceof HTMLInputElement;
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const section = Object.keys(SECTIONS)[Number(event.key) - 1];
  if (section !== undefined) location.hash = at(section);
});

setTheme(localStorage.getItem(THEME_KEY));
initialize();
