// Client for the public JSON-over-HTTP API; see docs/reference/api.md.

import { sessionToken } from './login.js';

/** An API response. 64-bit integers are strings, and default values are omitted. @typedef {any} Reply */

/** The token's key in per-tab session storage. */
const TOKEN_KEY = 'covey-token';

/** How long a page waits for a response, and a call in the background. */
const [TIMEOUT_SECONDS, BACKGROUND_TIMEOUT_SECONDS] = [30, 300];

/** An API error. The code is `unavailable` if there was no response. */
export class ApiError extends Error {
  /**
   * @param {string} code
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }

  /** Whether the node sent no response at all. */
  isUnanswered = false;
}

/** Denied requests. They are not retried, because every denial adds an audit record. */
const denied = new Set();

/** The newest response that the node marked as stale: when it arrived, and its state's maximum age (`NaN` if unknown). */
export const stale = { at: -Infinity, milliseconds: NaN };

export const token = {
  get: () => sessionStorage.getItem(TOKEN_KEY) ?? '',
  /** @param {string} text Empty: none. */
  set: (text) => {
    denied.clear();
    cache.clear();
    background.clear();
    if (text) sessionStorage.setItem(TOKEN_KEY, text);
    else sessionStorage.removeItem(TOKEN_KEY);
  },
};

/** Selects every project that the user may see. Names then have their project as a prefix. */
export const ALL_PROJECTS = '*';

/** The project in the page's URL; empty if none. Choosing another one loads a new page, so no cache outlives it. */
export const chosenProject = () => new URLSearchParams(location.search).get('project') ?? '';

/** The project that requests name; empty for the user's default. */
export const project = { name: '' };

/**
 * Sends a request with the user's token and project, and returns a successful response.
 * @param {string} path
 * @param {RequestInit & {headers?: Record<string, string>}} [request]
 */
export async function send(path, request = {}) {
  const bearer = token.get() || (await sessionToken());
  const headers = {
    ...request.headers,
    ...(bearer && { authorization: `Bearer ${bearer}` }),
    ...(project.name && { 'covey-project': encodeURIComponent(project.name) }),
  };
  const response = await fetch(path, { ...request, headers }).catch(({ name }) => {
    const message = name === 'TimeoutError' ? 'The node has not responded in time.' : 'The node is not responding.';
    throw Object.assign(new ApiError('unavailable', message), { isUnanswered: true });
  });
  const staleness = response.headers.get('covey-staleness-ms');
  if (staleness !== null) Object.assign(stale, { at: performance.now(), milliseconds: Number(staleness) });
  if (response.ok) return response;
  const { code, message } = await response.json().catch(() => ({}));
  throw new ApiError(code ?? 'internal', message ?? `The node returned HTTP ${response.status}.`);
}

/**
 * Makes a call such as `Cluster/GetStatus`.
 * @param {string} method
 * @param {object} [request]
 * @param {number} [seconds] The timeout.
 * @returns {Promise<Reply>}
 */
export async function call(method, request = {}, seconds = TIMEOUT_SECONDS) {
  // The web UI changes nothing, so local state is better than an error.
  const headers = { 'content-type': 'application/json', 'covey-allow-stale': 'true' };
  const signal = AbortSignal.timeout(seconds * 1e3);
  const response = await send(`covey.v1.${method}`, { method: 'POST', headers, body: JSON.stringify(request), signal });
  return response.json().catch(() => {
    throw new ApiError('unavailable', 'The response is incomplete.');
  });
}

/**
 * Returns a call's error instead of throwing it, so that the rest of a page still renders.
 * @template T
 * @param {Promise<T>} reply
 * @returns {Promise<T | ApiError>}
 */
export const settled = (reply) =>
  reply.catch((error) => {
    if (error instanceof ApiError && error.code !== 'unauthenticated') return error;
    throw error;
  });

/**
 * Like `call`, but returns `null` if permission is denied or the object does not exist.
 * @param {string} method
 * @param {object} [request]
 * @returns {Promise<Reply | null>}
 */
export async function tryCall(method, request) {
  const key = method + JSON.stringify(request);
  if (denied.has(key)) return null;
  return call(method, request).catch((error) => {
    if (error.code === 'permission_denied') denied.add(key);
    else if (!['not_found', 'failed_precondition'].includes(error.code)) throw error;
    return null;
  });
}

/** Cache TTL in milliseconds. */
const CACHE_TTL_MS = 15_000;
/** Cached responses by method. @type {Map<string, {at: number, reply: Promise<Reply | null>}>} */
const cache = new Map();

/**
 * Like `tryCall`, but cached. For expensive calls whose results change slowly.
 * @param {string} method
 */
export function cachedCall(method) {
  const entry = cache.get(method);
  if (entry && entry.at > Date.now() - CACHE_TTL_MS) return entry.reply;
  const reply = tryCall(method);
  cache.set(method, { at: Date.now(), reply });
  const started = performance.now();
  // A cached stale response would be shown without its warning.
  reply.then(
    () => stale.at >= started && cache.delete(method),
    () => cache.delete(method),
  );
  return reply;
}

/** Discards a cached response, after a newer one has been read. @param {string} method */
export const forget = (method) => void cache.delete(method);

/** The event that a background call has a new result. */
export const ARRIVED = 'covey-arrived';
/** The maximum number of kept results, and how many times its own duration a result is kept at least. */
const [BACKGROUND_MAX, REST_FACTOR] = [16, 50];
/** @type {Map<string, {until: number, result?: Reply | ApiError}>} */
const background = new Map();

/**
 * The last response or error of a slow call, or `undefined` before the first. Repeats the call when that is due.
 * @param {string} method
 * @param {object} request
 * @returns {Reply | ApiError | undefined}
 */
export function backgroundCall(method, request) {
  const [key, started] = [method + JSON.stringify(request), Date.now()];
  const entry = background.get(key) ?? { until: 0 };
  if (entry.until > started) return entry.result;
  entry.until = Infinity;
  background.set(key, entry);
  for (const old of [...background.keys()].slice(0, -BACKGROUND_MAX)) background.delete(old);
  const keep = (/** @type {Reply} */ result, /** @type {number} */ milliseconds) => {
    Object.assign(entry, { result, until: Date.now() + Math.max(milliseconds, CACHE_TTL_MS) });
    dispatchEvent(new Event(ARRIVED));
  };
  call(method, request, BACKGROUND_TIMEOUT_SECONDS).then(
    (reply) => keep(reply, (Date.now() - started) * REST_FACTOR),
    (error) => keep(error, error.code === 'permission_denied' ? Infinity : 0),
  );
  return entry.result;
}

/**
 * A repeated field, which the API omits when empty.
 * @param {any} value
 * @returns {any[]}
 */
export const list = (value) => value ?? [];
