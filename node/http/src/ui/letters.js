// Dead letters: rejected rows with their position and reason.

import { list, tryCall } from './api.js';
import { h } from './dom.js';
import { nameOf, viewName } from './names.js';
import { card, link, prose, quiet, restricted, table, time, wrapped } from './parts.js';
import { count, number, plural, timestamp } from './words.js';

/** The maximum number of dead letters shown, and of those that are searched for one source's. */
const [SHOWN_MAX, SEARCHED_MAX] = [20, 200];
/** The maximum number of characters shown of one row. */
const CHARACTERS_MAX = 300;

/**
 * The newest dead letters of a view, or those among them that one source read.
 * @param {string} view
 * @param {string} [source]
 */
export async function deadLetters(view, source) {
  const reply = await tryCall('Features/ListDeadLetters', { view, limit: source ? SEARCHED_MAX : SHOWN_MAX });
  if (!reply) return card('Dead letters', restricted());
  // The rows of one batch have the same time.
  const place = (/** @type {any} */ { origin }) => number(origin?.line ?? origin?.offset);
  const all = list(reply.letters).sort(
    (one, other) => number(one.atMicros) - number(other.atMicros) || place(one) - place(other),
  );
  const letters = all.filter(({ origin }) => !source || origin?.source === source).slice(-SHOWN_MAX);
  const totals = [
    number(reply.stored) > 0 && `view ${viewName(view)} has ${count(reply.stored)}`,
    number(reply.evicted) > 0 && `${count(reply.evicted)} evicted at the limit`,
    number(reply.expired) > 0 && `${count(reply.expired)} expired`,
  ];
  const none =
    all.length === SEARCHED_MAX ? `None from this source in the view's newest ${plural(all.length, 'dead letter')}.` : 'None.';
  return card(
    'Dead letters',
    ['rejected rows, newest first', ...totals].filter(Boolean).join('; '),
    letters.length
      ? [
          table(letters.toReversed(), {
            rejected: ({ atMicros }) => time(atMicros),
            position: ({ origin }) =>
              origin ? [position(origin), !source && h('small', link('sources', origin.source))] : quiet('pushed'),
            reason: ({ reason }) => wrapped(prose(reason)),
            content: (letter) => wrapped(content(letter)),
          }),
          h('p.details', prose(`After fixing the cause, run \`covey feature dead-letters ${view} --replay\`.`)),
        ]
      : quiet(none),
  );
}

/** @param {any} origin */
const position = ({ file, line, partition, offset }) =>
  file ? `${file}, line ${line ?? 0}` : `partition ${partition ?? 0}, offset ${offset ?? 0}`;

/** The raw content if the user may read it, or else the decoded row. @param {any} letter */
function content({ origin, row }) {
  const shown = origin?.raw
    ? new TextDecoder().decode(Uint8Array.from(atob(origin.raw), (character) => character.charCodeAt(0)))
    : list(row?.columns)
        .map(({ name, values }) => `${nameOf(name)}=${text(list(values)[0])}`)
        .join(' ');
  const isCut = shown.length > CHARACTERS_MAX || origin?.rawTruncated;
  return shown ? h('code', shown.slice(0, CHARACTERS_MAX), isCut && '…') : '–';
}

/** Formats a typed value. @param {any} value */
export function text(value) {
  const [kind, found] = Object.entries(value ?? {})[0] ?? ['', 'null'];
  if (kind === 'timestampMicros') return timestamp(found);
  if (kind === 'dateDays') return timestamp(found * 86_400e6).split(' ')[0];
  return typeof found === 'object' ? JSON.stringify(found.values ?? found.value ?? []) : String(found);
}
