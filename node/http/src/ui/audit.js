// The audit log. A hash chain makes its records tamper-evident.

import { call, list } from './api.js';
import { h, show } from './dom.js';
import { badge, card, empty, head, quiet, table } from './parts.js';
import { count, plural, timestamp } from './words.js';

/** The number of records shown. */
const SHOWN = 500;

/** The search query. */
let query = '';

/** @type {import('./parts.js').Section} */
export const audit = {
  name: 'Audit',
  key: '9',
  every: 15,
  skipsNames: true,
  async show() {
    const records = list((await call('Audit/ListNewestAudit', { limit: SHOWN })).records);
    const search = (/** @type {Event} */ event) => {
      query = /** @type {HTMLInputElement} */ (event.target).value;
      show(/** @type {Element} */ (document.getElementById('records')), found(records));
    };
    return [
      head('Audit', `Audit log: the latest ${plural(records.length, 'record')}.`),
      h(
        'div.tools',
        h('input', {
          type: 'search',
          placeholder: 'User, operation, object or outcome',
          'aria-label': 'Search',
          value: query,
          oninput: search,
        }),
        h('button', { onclick: check }, 'Verify integrity'),
        h('span', { id: 'integrity', role: 'status' }, integrity()),
      ),
      card('Records', 'newest first', h('div', { id: 'records' }, found(records))),
    ];
  },
};

/** @param {any[]} records */
function found(records) {
  const matches = records.filter(({ by, action, operation, object, outcome }) =>
    `${by} ${action} ${operation} ${object} ${outcome}`.includes(query),
  );
  if (!matches.length) return empty('No matching records. To list older records, run:', 'covey audit list --since 7d');
  return table(matches, {
    time: ({ atMicros }) => timestamp(atMicros),
    user: ({ by, method }) => [by, ' ', quiet(method)],
    operation: ({ action, operation, detail }) => [operation || action, ' ', quiet(detail ?? '')],
    object: ({ object }) => h('code', object),
    outcome: ({ outcome }) => badge(outcome, outcome === 'done' ? 'good' : 'bad'),
    '#count': ({ times }) => count(times),
    source: ({ source }) => source,
    changes,
  });
}

/** The changed fields of a record. @param {any} record */
function changes(record) {
  const lines = list(record.changes).map(({ field, before, after }) =>
    h('div', h('code', field), `: ${before || 'unset'} → ${after || 'unset'}`),
  );
  if (!lines.length && !record.changesTruncated) return '';
  return h('details', h('summary', plural(lines.length, 'field'), record.changesTruncated ? ' (truncated)' : ''), ...lines);
}

/** The chains from the last verification. @type {any[] | null} */
let trails = null;

/** The result of the last verification. */
function integrity() {
  const broken = trails?.find(({ broken }) => broken);
  if (broken) return badge(`Verification failed: ${broken.reason}`, 'bad');
  return trails && badge(`${plural(trails.length, 'hash chain')} verified`, 'good');
}

/** Verifies the hash chains on the server. */
async function check() {
  const element = /** @type {Element} */ (document.getElementById('integrity'));
  show(element, 'Checking…');
  const checked = await call('Audit/VerifyAudit').catch(({ message }) => ({ trails: [{ broken: '1', reason: message }] }));
  trails = list(checked.trails);
  show(element, integrity());
}
