/**
 * Templates, from lit-html. Values never become markup.
 *
 * Two rules keep input with the data that it belongs to: a list with inputs or buttons uses `repeat` with a key, and a
 * property that the user can change is bound with `live`.
 */

import { html as litHtml, live as litLive, nothing as litNothing, render as litRender, repeat as litRepeat, svg as litSvg } from "../vendor/lit-html.mjs";

export const html = litHtml;
export const svg = litSvg;
export const render = litRender;
export const repeat = litRepeat;
export const live = litLive;

/** The value of `aria-current` for a link. @param {boolean} isCurrent */
export const current = (isCurrent) => (isCurrent ? "page" : litNothing);
