// Number and timestamp formatting.

/** @typedef {string | number | null | undefined} Numeric */

const INTEGER = new Intl.NumberFormat('en');

/**
 * Parses an API number: 64-bit integers are strings, and 0 is omitted.
 * @param {Numeric} value
 */
export const number = (value) => Number(value ?? 0);

/**
 * A count, in full.
 * @param {Numeric} value
 */
export const count = (value) => INTEGER.format(number(value));

/**
 * Formats a measurement to its significant digits.
 * @param {Numeric} value
 */
export function measure(value) {
  const given = number(value);
  if (!Number.isFinite(given)) return '–';
  if (Number.isInteger(given) && Math.abs(given) < 1e15) return INTEGER.format(given);
  const size = Math.abs(given);
  if (size >= 1000) return INTEGER.format(Math.round(given));
  if (size < 1e-4) return given.toExponential(1);
  return String(Number(given.toPrecision(size >= 100 ? 4 : 3)));
}

/**
 * @param {Numeric} value
 */
export function bytes(value) {
  let size = number(value);
  for (const unit of ['bytes', 'KiB', 'MiB', 'GiB']) {
    if (size < 1024) return `${size.toFixed(unit !== 'bytes' && size < 10 ? 1 : 0)} ${unit}`;
    size /= 1024;
  }
  return `${measure(size)} TiB`;
}

/**
 * Formats a duration given in seconds.
 * @param {Numeric} value
 */
export function duration(value) {
  const seconds = number(value);
  if (!Number.isFinite(seconds)) return '–';
  if (seconds === 0) return '0 s';
  if (seconds < 1e-3) return `${measure(seconds * 1e6)} µs`;
  if (seconds < 1) return `${measure(seconds * 1e3)} ms`;
  if (seconds < 120) return `${measure(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

/** Formats a declared time span exactly, as in feature names. @param {Numeric} micros */
export function span(micros) {
  const units = Object.entries({ d: 86_400e6, h: 3600e6, m: 60e6, s: 1e6 });
  const [suffix, unit] = units.find(([, unit]) => number(micros) % unit === 0) ?? ['us', 1];
  return `${number(micros) / unit}${suffix}`;
}

/** Older timestamps are shown as dates. */
const YEAR = 365 * 86_400;

/**
 * Formats a timestamp, in microseconds since the epoch, as relative time.
 * @param {Numeric} micros
 */
export function ago(micros) {
  const seconds = Date.now() / 1e3 - number(micros) / 1e6;
  if (seconds > YEAR) return timestamp(micros).slice(0, 10);
  if (seconds < -5) return `in ${duration(-seconds)}`;
  return seconds < 5 ? 'just now' : `${duration(Math.round(seconds))} ago`;
}

/**
 * Formats a timestamp in UTC.
 * @param {Numeric} micros
 */
export const timestamp = (micros) => new Date(number(micros) / 1e3).toJSON()?.replace('T', ' ').slice(0, -5) ?? `${micros} µs`;

/**
 * @param {number} amount
 * @param {string} one
 * @param {string} [many]
 */
export const plural = (amount, one, many = `${one}s`) => `${count(amount)} ${amount === 1 ? one : many}`;

/**
 * An enum value in lowercase: `JOB_STATE_RUNNING` without its prefix is `running`.
 * @param {string | undefined} value
 * @param {string} prefix
 */
export const word = (value, prefix) => (value ?? '').replace(prefix, '').toLowerCase().replaceAll('_', ' ') || 'unknown';

/** Formats a timestamp in UTC, to the minute. @param {Numeric} micros */
export const minute = (micros) => timestamp(micros).slice(0, 16);

/** Formats a fraction as a percentage. @param {Numeric} share */
export const percent = (share) => (Number.isFinite(number(share)) ? `${measure(number(share) * 100)} %` : '–');

/** Formats a difference with its sign. @param {Numeric} value */
export const signed = (value) => `${number(value) > 0 ? '+' : ''}${measure(value)}`;

/** Formats a p-value. @param {Numeric} value */
export const pValue = (value) => (value === undefined ? '–' : number(value) < 1e-4 ? '< 0.0001' : measure(value));

/**
 * Truncates a name from the left, because its end is more distinctive.
 * @param {string} text
 * @param {number} letters
 */
export const shortened = (text, letters) =>
  text.length <= letters ? text : `…${text.slice(text.length - Math.floor(letters) + 1)}`;
