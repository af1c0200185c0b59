// Distributions and previews over the events of a view. The node computes and masks them.

import { ApiError, backgroundCall, list } from './api.js';
import { bar, bins } from './chart.js';
import { definitionOf, featureLink, typeName } from './definition.js';
import { h } from './dom.js';
import { text } from './letters.js';
import { nameOf, names } from './names.js';
import { badge, card, errorNote, quiet, restricted, table, wrapped } from './parts.js';
import { count, measure, number, percent, plural, timestamp } from './words.js';

/** @typedef {import('./catalog.js').Feature} Feature */
/** @typedef {import('./dom.js').Child} Child */

/** The maximum number of characters in a preview's cell. */
const CHARACTERS_MAX = 40;

export class Profile {
  /**
   * @param {string | undefined} view The view that has the events; none if no view suits the service.
   * @param {string} [service]
   */
  constructor(view, service) {
    const result = view ? backgroundCall('Features/ProfileEvents', { view, service }) : null;
    this.view = view;
    this.reply = result instanceof ApiError ? null : result;
    /** Why there is nothing to show, if so. @type {Child} */
    this.obstacle = view ? obstacle(result) : quiet('No view has the join keys or request features of this service.');
    const flat = (/** @type {any} */ { distribution, ...rest }) => ({ ...distribution, ...rest });
    this.columns = list(this.reply?.columns).map(flat);
    this.features = list(this.reply?.features).map(flat);
  }

  /** The statistics of a feature, if the events have its inputs. @param {Feature} feature */
  of = ({ name, kind }) =>
    (kind === 'column' || kind === 'join key' ? this.columns : this.features).find(({ column }) => column === name);

  /** The number of events. */
  get events() {
    return this.reply ? `${count(this.reply.events)}${this.reply.complete ? '' : ' or more'}` : '–';
  }

  /** States which events the statistics of these features describe. @param {Feature[]} features */
  coverage(features) {
    if (this.obstacle) return '';
    const { events, sampled, complete } = this.reply;
    const all = plural(number(events), 'event');
    const scanned = complete ? all : `the first ${all} in key order`;
    const rows = features.map(this.of).find((found) => found && !found.masked) ?? { rows: sampled };
    const expired = number(sampled) - number(rows.rows);
    const except = expired ? `, except ${count(expired)} whose history has expired` : '';
    return `over ${sampled === events ? '' : `a sample of ${count(sampled)} of `}${scanned}${except}`;
  }

  /**
   * A card with a row for each feature.
   * @param {string} title
   * @param {Feature[]} features
   */
  summary(title, features) {
    /** @type {(shown: (found: any) => Child) => (feature: Feature) => Child} */
    const statistic = (shown) => (feature) => (number(this.of(feature)?.rows) ? shown(this.of(feature)) : '–');
    const values = (/** @type {Feature} */ feature) => {
      const found = this.of(feature);
      if (!found || found.masked) return quiet(found ? 'masked' : 'inputs not in these events');
      return found.bins ? bins(binsOf(found)) : found.frequent ? shares(found, 3) : '–';
    };
    const columns = {
      name: (/** @type {Feature} */ feature) =>
        wrapped(
          featureLink(feature),
          feature.declared.pii && badge('PII'),
          feature.kind !== 'column' && h('small', definitionOf(feature)),
        ),
      type: (/** @type {Feature} */ feature) => this.typeOf(feature) || '–',
      ...(!this.obstacle && {
        values,
        '#min': statistic((found) => twoLines(minimum(found))),
        '#mean': statistic(({ mean }) => measure(mean ?? NaN)),
        '#max': statistic((found) => twoLines(maximum(found))),
        '#missing': statistic(missing),
      }),
    };
    return features.length > 0 && card(title, this.coverage(features), table(features, columns));
  }

  /** @param {Feature} feature */
  typeOf = (feature) => typeName(feature.declared) || typeName(this.of(feature));

  /**
   * A card with the newest events.
   * @param {string[]} keys The columns that identify an event's entities.
   * @param {Feature[]} features
   */
  preview(keys, features) {
    if (this.obstacle) return card('Preview', this.obstacle);
    const leading = ['event_time', ...keys].map((name) => this.columns.find(({ column }) => column === name));
    // A stream's own time column repeats `event_time`, which takes its name.
    const time = names.times.get(this.view ?? '');
    const shown = [...new Set([...leading, ...features.map(this.of)])].filter((it) => it && it.column !== time);
    const label = (/** @type {any} */ { column }) => nameOf(column === 'event_time' ? (time ?? column) : column);
    // Names may be any text, so the table's columns are numbered.
    const columns = shown.map((found, index) => [
      `${found.mean === undefined ? '' : '#'}c${index}`,
      (/** @type {any} */ _, /** @type {number} */ row) => (found.masked ? quiet('masked') : cell(list(found.newest)[row])),
    ]);
    return card(
      'Preview',
      `the newest ${this.reply.complete ? '' : 'scanned '}events${this.features.length ? ', with features as of just before each' : ''}`,
      table(shown[0].newest, Object.fromEntries(columns), (id) => ({ label: h('div.name', label(shown[Number(id.slice(1))])) })),
    );
  }
}

/** @param {any} result */
function obstacle(result) {
  if (result === undefined) return h('span.quiet', { 'aria-busy': 'true' }, 'Reading events…');
  if (result instanceof ApiError) return result.code === 'permission_denied' ? restricted() : errorNote(result.message);
  return !number(result.events) && quiet('No events yet.');
}

/** Puts the time of a timestamp below its date. @param {string} shown */
const twoLines = (shown) => shown.split(' ').map((part, index) => (index ? h('small', part) : part));

/** A value in a preview. Its tooltip is exact. @param {any} value */
function cell(value) {
  if (!value || !Object.keys(value).length) return quiet(value ? 'null' : 'expired');
  const [title, float] = [text(value), value.float64Value ?? value.float32Value];
  const shown = float === undefined ? title : String(Number(Math.abs(float) < 1 ? float.toPrecision(4) : float.toFixed(4)));
  return h('span', { title }, shown.slice(0, CHARACTERS_MAX), shown.length > CHARACTERS_MAX && '…');
}

/** @type {(found: any, value: number | undefined) => string} */
const bound = ({ dataType }, value) => (dataType === 'DATA_TYPE_TIMESTAMP' ? timestamp : measure)(value);
/** @param {any} found */
export const minimum = (found) => (found.bins ? bound(found, found.bins[0].from) : '–');
/** @param {any} found */
export const maximum = (found) => (found.bins ? bound(found, found.bins.at(-1).to) : '–');
/** @param {any} found */
export const missing = ({ nulls, rows }) => percent(number(nulls) / number(rows));

/** @param {any} found */
export const binsOf = (found) =>
  list(found.bins).map(({ from, to, rows }) => ({
    name: from === to ? bound(found, from) : `${bound(found, from)} to ${bound(found, to)}`,
    tick: bound(found, from),
    isRange: from !== to,
    size: number(rows),
  }));

/**
 * The most frequent values, with their shares of those that are not null.
 * @param {any} found
 * @param {number} [limit]
 */
export const shares = ({ frequent, rows, nulls }, limit) =>
  h(
    'ul.shares',
    list(frequent)
      .slice(0, limit)
      .map((each) => {
        const [title, share] = [text(each.value), number(each.rows) / (number(rows) - number(nulls))];
        return h('li', h('span', { title }, title), bar(share), h('small', percent(share)));
      }),
  );
