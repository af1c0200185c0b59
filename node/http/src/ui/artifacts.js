// The files of a run: browsing and downloading.

import { ApiError, call, list, project, send, settled, token } from './api.js';
import { h, show } from './dom.js';
import { hasSession } from './login.js';
import { card, errorNote, quiet, table } from './parts.js';
import { here } from './route.js';
import { bytes } from './words.js';

/** The file whose download failed last, and the error. @type {{url: string, message: string} | null} */
let failure = null;

/**
 * One directory of a run's artifacts.
 * @param {any} run
 * @param {string} directory Empty for the root.
 */
export async function artifacts({ id, experiment }, directory) {
  const reply = await settled(call('Tracking/ListRunFiles', { run: id, experiment, folder: directory }));
  const names = directory.split('/').filter(Boolean);
  const open = (/** @type {string} */ path, /** @type {string} */ label) => h('a', { href: here({ directory: path }) }, label);
  const urlOf = (/** @type {string} */ path) => `get-artifact?${new URLSearchParams({ run_id: id, path })}`;
  const entry = (/** @type {any} */ { path, bytes: size }) => {
    const name = path.split('/').at(-1);
    return size === undefined ? open(path, `${name}/`) : h('a', { href: urlOf(path), download: name, onclick: download }, name);
  };
  const entries = reply instanceof ApiError ? [] : list(reply.entries);
  return card(
    'Artifacts',
    names.length > 0 &&
      h(
        'nav.path',
        { 'aria-label': 'Directory' },
        open('', 'root'),
        names.map((name, index) => [' / ', open(names.slice(0, index + 1).join('/'), name)]),
      ),
    reply instanceof ApiError
      ? errorNote(reply.message)
      : entries.length
        ? table(entries, { file: entry, '#size': (it) => (it.bytes === undefined ? '–' : bytes(it.bytes)) })
        : quiet('None.'),
    h(
      'div',
      { id: 'download' },
      failure && entries.some(({ path }) => urlOf(path) === failure?.url) && errorNote(failure.message),
    ),
  );
}

/**
 * Downloads a file with the user's token and project, which a plain link does not send. Without them, the browser streams the file.
 * @param {Event} event
 */
async function download(event) {
  if (!token.get() && !hasSession() && !project.name) return;
  event.preventDefault();
  const link = /** @type {HTMLAnchorElement} */ (event.currentTarget);
  const [url, name] = [link.getAttribute('href') ?? '', link.download];
  try {
    const href = URL.createObjectURL(await (await send(url)).blob());
    h('a', { href, download: name }).click();
    URL.revokeObjectURL(href);
    failure = null;
  } catch (error) {
    failure = { url, message: `Could not download ${name}: ${/** @type {Error} */ (error).message}` };
  }
  const status = document.getElementById('download');
  if (status) show(status, failure && errorNote(failure.message));
}
