// Single sign-on with the authorization code flow and PKCE. All state is in this tab, so any node can serve any step.

/** @typedef {{name: string, issuer: string}} Issuer */
/** @typedef {{issuer: string, token: string, refreshToken?: string, renewAt: number}} Session */

/** The keys in per-tab session storage of the tokens, and of a login that has not returned from its provider. */
const SESSION_KEY = 'covey-session';
const PENDING_KEY = 'covey-pending-login';
/** The delay before the next refresh while the provider is unavailable. */
const RETRY_MS = 10_000;

const load = (/** @type {string} */ key) => JSON.parse(sessionStorage.getItem(key) ?? 'null');
const save = (/** @type {string} */ key, /** @type {object} */ value) => sessionStorage.setItem(key, JSON.stringify(value));

/**
 * Makes one of the calls that need no credentials.
 * @param {string} method
 * @param {object} request
 */
async function post(method, request) {
  const headers = { 'content-type': 'application/json' };
  const response = await fetch(`covey.v1.Access/${method}`, { method: 'POST', headers, body: JSON.stringify(request) });
  const reply = await response.json().catch(() => ({}));
  if (response.ok) return reply;
  throw Object.assign(new Error(reply.message ?? `The node returned HTTP ${response.status}.`), { code: reply.code });
}

/**
 * @param {string} issuer
 * @param {any} reply
 * @returns {Session}
 */
const sessionOf = (issuer, { token, refreshToken, renewInSeconds = 0 }) => ({
  issuer,
  token,
  refreshToken,
  renewAt: Date.now() + renewInSeconds * 1e3,
});

export const hasSession = () => load(SESSION_KEY) !== null;

/** The providers to offer. @returns {Promise<Issuer[]>} */
export const listIssuers = () =>
  post('ListIssuers', {}).then(
    (reply) => reply.issuers ?? [],
    () => [],
  );

/** Navigates to a provider's login page. @param {string} issuer */
export async function startLogin(issuer) {
  const redirectUri = location.origin + location.pathname;
  const { url, state, nonce, verifier } = await post('StartLogin', { issuer, redirectUri });
  save(PENDING_KEY, { state, route: location.search + location.hash, request: { issuer, redirectUri, nonce, verifier } });
  location.assign(url);
}

/** Completes a login if a provider has redirected to this URL, and returns to the route that it started on. */
export async function finishLogin() {
  const query = new URLSearchParams(location.search);
  if (!query.has('code') && !query.has('error')) return;
  const pending = load(PENDING_KEY);
  sessionStorage.removeItem(PENDING_KEY);
  history.replaceState(null, '', location.pathname + (pending?.route ?? ''));
  if (!pending || query.get('state') !== pending.state) throw new Error('This sign-in was not started in this tab.');
  const { issuer } = pending.request;
  // One provider's code must not be sent to another (RFC 9207).
  if ((query.get('iss') ?? issuer) !== issuer) throw new Error('Another identity provider responded to this sign-in.');
  if (query.has('error')) throw new Error(`The identity provider rejected the sign-in: ${query.get('error_description') ?? query.get('error')}`);
  save(SESSION_KEY, sessionOf(issuer, await post('FinishLogin', { ...pending.request, code: query.get('code') })));
}

/** Concurrent requests share a refresh, because a refresh token may be valid only once. @type {Promise<void> | null} */
let renewal = null;

/** The session's token, refreshed if necessary; empty without a session. @returns {Promise<string>} */
export async function sessionToken() {
  const session = load(SESSION_KEY);
  if (session?.refreshToken && Date.now() >= session.renewAt) {
    renewal ??= renew(session).finally(() => (renewal = null));
    await renewal;
  }
  return load(SESSION_KEY)?.token ?? '';
}

/** @param {Session} session */
async function renew(session) {
  const { issuer, refreshToken } = session;
  const renewed = await post('RefreshLogin', { issuer, refreshToken }).then(
    (reply) => sessionOf(issuer, reply),
    (error) => (error.code === 'unauthenticated' ? null : { ...session, renewAt: Date.now() + RETRY_MS }),
  );
  // The user may have signed out in the meantime.
  if (load(SESSION_KEY)?.refreshToken !== refreshToken) return;
  if (renewed) save(SESSION_KEY, renewed);
  else sessionStorage.removeItem(SESSION_KEY);
}

/** Deletes the session's tokens, and revokes its refresh token if the provider can be reached. */
export function endLogin() {
  const { issuer, refreshToken } = load(SESSION_KEY) ?? {};
  sessionStorage.removeItem(SESSION_KEY);
  if (refreshToken) post('EndLogin', { issuer, refreshToken }).catch(() => null);
}
