// Loads the drift windows that a URL selects, and renders the controls that change the selection.

import { call, list, tryCall } from './api.js';
import { choice } from './controls.js';
import { segmentName } from './names.js';
import { update } from './route.js';
import { windowQuery } from './verdict.js';
import { minute, number } from './words.js';

/** The number of reports on a page. */
export const REPORTS_MAX = 60;

/**
 * @typedef {object} Selection
 * @property {any[]} reports The reports of the selected segment, or of all rows, oldest first.
 * @property {any} report The selected one; undefined if there is none.
 * @property {string} segment Empty for all rows.
 * @property {string[]} segments The segments that can be selected.
 * @property {boolean} hasOlder Whether earlier reports exist.
 */

/**
 * Loads the newest reports before `until`, and the selected window. That defaults to the newest final one, as for alert rules.
 * @param {string} deployment
 * @param {URLSearchParams} query
 * @returns {Promise<Selection>}
 */
export async function select(deployment, query) {
  const [segment, start, version] = [query.get('segment') ?? '', query.get('window'), query.get('version')];
  const range = { deployment, limit: REPORTS_MAX + 1, untilMicros: query.get('until') ?? undefined };
  const [found, whole] = await Promise.all([
    call('Monitoring/ListDrift', { ...range, segment }),
    segment ? tryCall('Monitoring/ListDrift', range) : null,
  ]);
  const reports = list(found.reports).slice(-REPORTS_MAX);
  const newest = reports.findLast(({ preliminary }) => !preliminary) ?? reports.at(-1);
  const wanted = number(start ?? newest?.windowStartMicros);
  let versions = reports.filter(({ windowStartMicros }) => number(windowStartMicros) === wanted);
  if (start !== null && !versions.length) {
    const older = { deployment, segment, fromMicros: start, untilMicros: String(wanted + 1) };
    versions = list((await call('Monitoring/ListDrift', older)).reports);
  }
  const report = version
    ? versions.findLast((it) => it.version === version)
    : (versions.findLast(({ drifted }) => drifted) ?? versions.at(-1));
  const segments = list((whole ?? found).reports).flatMap((it) => list(it.segments).filter(({ masked }) => !masked));
  return {
    reports,
    report,
    segment,
    segments: [...new Set(segments.map((it) => it.segment))].sort(),
    hasOlder: list(found.reports).length > REPORTS_MAX,
  };
}

/**
 * The drop-down list of windows.
 * @param {Selection} selection
 */
export function windowChoice({ reports, report }) {
  const key = (/** @type {any} */ it) => Object.values(windowQuery(it)).join('/');
  const all = report && !reports.includes(report) ? [report, ...reports] : reports;
  /** @type {[string, string][]} */
  const options = all.map((it) => [
    key(it),
    `${minute(it.windowStartMicros)}, version ${it.version}${it.drifted ? ', drifted' : ''}`,
  ]);
  const choose = (/** @type {string} */ value) => {
    const [window, version] = value.split('/');
    update({ window, version });
  };
  return all.length > 0 && choice('Window', options.reverse(), report ? key(report) : '', choose);
}

/**
 * The drop-down list of segments.
 * @param {Selection} selection
 */
export const segmentChoice = ({ segment, segments }) =>
  (segments.length > 0 || segment) &&
  choice(
    'Segment',
    [['', 'all rows'], ...segments.map((it) => /** @type {[string, string]} */ ([it, segmentName(it)]))],
    segment,
    (value) => update({ segment: value }),
  );
