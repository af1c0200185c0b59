// The notice that a page is loading, or that the node is not responding. The style sheet delays it, to avoid flicker.

import { h, show } from './dom.js';

/** How long the node may take before the notice says so. */
const SLOW_MS = 3000;

const notice = /** @type {HTMLElement} */ (document.getElementById('waiting'));
/** @type {number | undefined} */
let slow;

/**
 * Starts waiting for a page. A refresh in the background is only reported if it is slow.
 * @param {{isBackground: boolean}} options
 */
export function startWaiting({ isBackground }) {
  // A wait that is in progress keeps its start.
  slow ??= setTimeout(() => report('The node is not responding. Still waiting…', 'slow'), SLOW_MS);
  if (!isBackground && notice.hidden) report('Loading…', '');
}

export function stopWaiting() {
  clearTimeout(slow);
  slow = undefined;
  notice.hidden = true;
}

/** @type {(text: string, kind: string) => void} */
function report(text, kind) {
  show(notice, [h('span.spinner'), text]);
  notice.className = kind;
  notice.hidden = false;
}
