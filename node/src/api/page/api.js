// Calls of the API: the same JSON over HTTP that everybody can use, see docs/reference/api.md.

/** What a call answers. Whole numbers of 64 bits are texts, and fields with their defaults are left out. @typedef {any} Reply */

/** Where the token is kept: for this tab only. */
const PLACE = 'covey-token';

/** A refusal of the node; `unavailable` if there was no answer. */
export class Refusal extends Error {
  /**
   * @param {string} code
   * @param {string} message
   */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** What whoever looks at the page may not ask. It is not asked again, because every denial is a record of the audit trail. */
const denied = new Set();

export const token = {
  get: () => sessionStorage.getItem(PLACE) ?? '',
  /** @param {string} text Empty: none. */
  set: (text) => {
    denied.clear();
    kept.clear();
    if (text) sessionStorage.setItem(PLACE, text);
    else sessionStorage.removeItem(PLACE);
  },
};

/**
 * Makes a call such as `Cluster/GetStatus`.
 * @param {string} method
 * @param {object} [request]
 * @returns {Promise<Reply>}
 */
export async function call(method, request = {}) {
  /** @type {Record<string, string>} */
  const headers = { 'content-type': 'application/json' };
  if (token.get()) headers.authorization = `Bearer ${token.get()}`;
  const sent = { method: 'POST', headers, body: JSON.stringify(request) };
  const response = await fetch(`covey.v1.${method}`, sent).catch(() => {
    throw new Refusal('unavailable', 'The node does not answer.');
  });
  const strange = { code: 'internal', message: `The node has answered with ${response.status}.` };
  const reply = await response.json().catch(() => strange);
  if (!response.ok) throw new Refusal(reply.code, reply.message);
  return reply;
}

/**
 * The same, or `null` if whoever looks at the page may not make it, or there is no such thing.
 * @param {string} method
 * @param {object} [request]
 * @returns {Promise<Reply | null>}
 */
export async function perhaps(method, request) {
  const asked = method + JSON.stringify(request);
  if (denied.has(asked)) return null;
  return call(method, request).catch((refusal) => {
    if (refusal.code === 'permission_denied') denied.add(asked);
    else if (!['not_found', 'failed_precondition'].includes(refusal.code)) throw refusal;
    return null;
  });
}

/** How old an answer of `seldom` may be, in milliseconds. */
const SELDOM = 15_000;
/** What was asked seldom. @type {Map<string, {at: number, reply: Promise<Reply | null>}>} */
const kept = new Map();

/**
 * The same with an answer that may be some seconds old, for what costs more than it changes.
 * @param {string} method
 */
export function seldom(method) {
  const known = kept.get(method);
  if (known && known.at > Date.now() - SELDOM) return known.reply;
  const reply = perhaps(method);
  kept.set(method, { at: Date.now(), reply });
  reply.catch(() => kept.delete(method));
  return reply;
}

/**
 * A list of a reply: an empty one is left out there.
 * @param {any} value
 * @returns {any[]}
 */
export const list = (value) => value ?? [];
