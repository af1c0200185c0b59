// Form controls that keep their value in the URL.

import { h } from './dom.js';
import { update } from './route.js';

/** @typedef {import('./route.js').Query} Query */

/**
 * A drop-down list.
 * @param {string} label
 * @param {[string, string][]} options Values and their labels.
 * @param {string} chosen
 * @param {(value: string) => void} choose
 */
export function choice(label, options, chosen, choose) {
  const all = options.some(([value]) => value === chosen) ? options : [...options, [chosen, chosen]];
  const onchange = (/** @type {Event} */ event) => choose(/** @type {HTMLSelectElement} */ (event.target).value);
  return h(
    'label.choice',
    h('span', label),
    h(
      'select',
      { name: label.toLowerCase(), onchange },
      all.map(([value, text]) => h('option', { value, selected: value === chosen }, text)),
    ),
  );
}

/**
 * A collapsible list of checkboxes for a repeated query parameter.
 * @param {string} label
 * @param {string} parameter
 * @param {string[]} names
 * @param {string[]} chosen
 */
export function picker(label, parameter, names, chosen) {
  const toggle = (/** @type {string} */ name) => () => {
    const next = chosen.includes(name) ? chosen.filter((other) => other !== name) : [...chosen, name];
    update({ [parameter]: next.length ? next : NONE });
  };
  const all = [...new Set([...names, ...chosen])];
  const box = (/** @type {string} */ name) =>
    h('label', h('input', { type: 'checkbox', value: name, checked: chosen.includes(name), onchange: toggle(name) }), name);
  return (
    all.length > 0 && h('details.picker', h('summary', `${label}: ${chosen.length} of ${all.length}`), h('div', all.map(box)))
  );
}

/** Distinguishes an empty selection from the default one. */
const NONE = '-';

/**
 * The names that a `picker` has selected.
 * @param {URLSearchParams} query
 * @param {string} parameter
 * @param {string[]} defaults
 */
export const picked = (query, parameter, defaults) =>
  query.has(parameter) ? query.getAll(parameter).filter((name) => name !== NONE) : defaults;
