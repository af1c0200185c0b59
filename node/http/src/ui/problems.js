// Firing alerts and other problems, for the overview.

import { ApiError, cachedCall, list, settled, tryCall } from './api.js';
import { h } from './dom.js';
import { alertSegments } from './drift.js';
import { segmentName } from './names.js';
import { badge, card, prose, time } from './parts.js';
import { at, pageOf, withQuery } from './route.js';
import { lag, pending, stateOf } from './sources.js';
import { featureLinks, windowQuery } from './verdict.js';
import { minute, number, word } from './words.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {{severity: string, text: string, href?: string, notes?: Child[]}} Problem */

const DAY = 86_400e6;
/** The maximum number of failed jobs listed individually. */
const JOBS_MAX = 5;

/** Severities in descending order, with their tones. @type {Record<string, 'bad' | 'warn' | 'calm'>} */
const TONES = { critical: 'bad', warning: 'warn', notice: 'calm' };

/** Loads everything that can report a problem. A part that is denied is `null`, and one that fails is its error. */
export async function loadProblems() {
  const calls = {
    'alert rules': tryCall('Alerting/ListAlertRules'),
    'drift alerts': cachedCall('Monitoring/ListAlerts'),
    monitors: cachedCall('Monitoring/ListMonitors'),
    'health checks': cachedCall('Cluster/Examine'),
    sources: cachedCall('Sources/ListSources'),
    jobs: cachedCall('Training/ListJobs'),
  };
  const replies = await Promise.all(Object.values(calls).map(settled));
  return Object.fromEntries(Object.keys(calls).map((name, index) => [name, replies[index]]));
}

/**
 * The cards of firing alerts and other problems.
 * @param {Record<string, any>} found The result of `loadProblems`.
 * @param {any[]} deployments
 */
export function problemCards(found, deployments) {
  const firing = list(found['alert rules']?.rules).flatMap(({ rule, raised, silentUntilMicros }) =>
    list(raised)
      .filter(({ endedMicros }) => !endedMicros)
      .map((alert) => ({ ...alert, rule, silentUntilMicros })),
  );
  const alerts = [
    ...firing.map(ofRule),
    ...ofMonitors(list(found['drift alerts']?.alerts), list(found.monitors?.monitors), firing),
  ];
  const unhealthy = list(found.sources?.sources).filter((listed) => ['stopped', 'degraded', 'lagging'].includes(stateOf(listed)));
  // A source's own entry has the error, which its findings omit.
  const findings = list(found['health checks']?.findings).filter(
    ({ subject, severity }) =>
      severity === 'SEVERITY_NOTICE' || !unhealthy.some(({ source }) => subject === `source/${source.name}`),
  );
  const failed = Object.entries(found).filter(([, reply]) => reply instanceof ApiError);
  const others = [
    ...findings.map(ofFinding),
    ...deployments.flatMap(ofDeployment),
    ...unhealthy.map(ofSource),
    ...ofJobs(list(found.jobs?.jobs)),
    ...failed.map(([name, { message }]) => ({ severity: 'warning', text: `Could not read ${name}`, notes: [prose(message)] })),
  ];
  const denied = Object.keys(found).filter((name) => found[name] === null);
  return [
    alerts.length > 0 && card('Firing alerts', problemList(alerts)),
    card(
      'Needs attention',
      others.length ? problemList(others) : h('p.quiet', alerts.length ? 'No other problems found.' : 'No problems found.'),
      denied.length > 0 && h('p.details', `Your role does not allow reading: ${denied.join(', ')}.`),
    ),
  ];
}

/** @param {Problem[]} problems */
function problemList(problems) {
  const order = (/** @type {Problem} */ { severity }) => Object.keys(TONES).indexOf(severity);
  const item = (/** @type {Problem} */ { severity, text, href, notes = [] }) =>
    h(
      'li',
      badge(severity, TONES[severity]),
      h(
        'div',
        href ? h('a', { href }, prose(text)) : prose(text),
        notes.filter(Boolean).map((note) => h('div.note', note)),
      ),
    );
  return h('ul.problems', problems.toSorted((one, other) => order(one) - order(other)).map(item));
}

/**
 * A firing alert of a rule.
 * @param {any} alert
 * @returns {Problem}
 */
function ofRule({ rule, subject, what, sinceMicros, silentUntilMicros, details = {} }) {
  const { deployment, version, window_start_micros: windowStartMicros, metric, segment } = details;
  const window = { windowStartMicros, version };
  const links = (/** @type {string} */ names, /** @type {string | undefined} */ segment) =>
    featureLinks(deployment, window, names.split(','), segment);
  const isSilenced = number(silentUntilMicros) > Date.now() * 1e3;
  const href = ['drift', 'quality', 'estimated_quality'].includes(rule.watch)
    ? withQuery(at('drift', deployment ?? subject.replace('deployment/', '')), {
        ...(windowStartMicros && windowQuery(window)),
        metric,
      })
    : pageOf(details.job ? `job/${details.job}` : subject);
  return {
    severity: word(rule.severity, 'SEVERITY_'),
    text: `${subject}: ${rule.watch.replaceAll('_', ' ')}`,
    href,
    notes: [
      prose(what),
      details.features && ['Distributions: ', links(details.features, undefined)],
      segment && details.segment_features && [`${segmentName(segment)}: `, links(details.segment_features, segment)],
      [`Rule ${rule.name}, started `, time(sinceMicros), isSilenced && `, silenced until ${minute(silentUntilMicros)} UTC`, '.'],
    ],
  };
}

/**
 * Each monitor's newest alert, unless a rule reports it. It stays until the next window is due, and for at least a day.
 * @param {any[]} alerts
 * @param {any[]} monitors
 * @param {any[]} firing The alerts of rules.
 * @returns {Problem[]}
 */
const ofMonitors = (alerts, monitors, firing) =>
  monitors.flatMap(({ name, deployment, windowMicros }) => {
    const alert = alerts.findLast((it) => it.monitor === name && it.deployment === deployment);
    const isReported = firing.some(({ rule, subject }) => rule.watch === 'drift' && subject === `deployment/${deployment}`);
    if (!alert || isReported || number(alert.atMicros) < Date.now() * 1e3 - Math.max(DAY, number(windowMicros))) return [];
    return {
      severity: 'warning',
      text: `deployment/${deployment}: drift in the window from ${minute(alert.windowStartMicros)} UTC`,
      href: withQuery(at('drift', deployment), windowQuery(alert)),
      notes: [
        ['Distributions: ', featureLinks(deployment, alert, list(alert.features))],
        alert.segments && alertSegments(deployment, alert),
        [`Monitor ${name}, raised `, time(alert.atMicros), '.'],
      ],
    };
  });

/**
 * A finding of the cluster's health checks.
 * @param {any} finding
 * @returns {Problem}
 */
const ofFinding = ({ severity, subject, what, next }) => ({
  severity: word(severity, 'SEVERITY_'),
  text: `${subject}: ${what}`,
  href: pageOf(subject),
  notes: [next && prose(next)],
});

/**
 * @param {any} deployment
 * @returns {Problem[]}
 */
function ofDeployment({ spec, replicas }) {
  const broken = list(replicas).find(({ error }) => error);
  const text = `deployment/${spec.name}: ${broken?.error}, on node ${broken?.node}`;
  return broken ? [{ severity: 'critical', text, href: at('deployments', spec.name) }] : [];
}

/**
 * @param {any} listed
 * @returns {Problem}
 */
const ofSource = (listed) => ({
  severity: stateOf(listed) === 'stopped' ? 'critical' : 'warning',
  text: `source/${listed.source.name}: ${stateOf(listed)}`,
  href: at('sources', listed.source.name),
  notes: [listed.trouble && prose(listed.trouble), number(listed.pending) > 0 && `Lag: ${lag(listed)}, ${pending(listed)}.`],
});

/**
 * The jobs that failed in the last day.
 * @param {any[]} jobs
 * @returns {Problem[]}
 */
function ofJobs(jobs) {
  const failed = jobs.filter(
    ({ state, updatedAtMicros }) => state === 'JOB_STATE_FAILED' && number(updatedAtMicros) > Date.now() * 1e3 - DAY,
  );
  const more = {
    severity: 'warning',
    text: `More failed jobs: ${failed.length - JOBS_MAX}`,
    href: withQuery(at('jobs'), { state: 'failed' }),
  };
  return [
    ...failed.slice(0, JOBS_MAX).map(({ id, reason }) => ({
      severity: 'warning',
      text: `job/${id}: failed`,
      href: at('jobs', id),
      notes: [reason && prose(reason)],
    })),
    ...(failed.length > JOBS_MAX ? [more] : []),
  ];
}
