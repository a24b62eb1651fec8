/** Columns of cards, with lines from each column to the next. */

import { html, svg } from "./lit.js";

/** The height of a card with its gap. The style sheet has the same. */
const ROW = 64;
const GAP = 80;

/**
 * @typedef {{ from: number, to: number, kind?: string }} Line `kind` is a class; the numbers are positions in the columns
 * @typedef {{ title: string, cards: unknown[], lines?: Line[], empty?: string }} Column its lines lead to the next column; `empty` stands for no cards
 */

/** @param {Line} line */
function curve({ from, to, kind = "" }) {
  const [start, end] = [from, to].map((at) => at * ROW + ROW / 2 - 4);
  return svg`<path class=${kind} d="M0 ${start}C${GAP / 2} ${start} ${GAP / 2} ${end} ${GAP - 6} ${end}h5m-5 -4l5 4l-5 4" />`;
}

/** @param {Column[]} columns @param {"" | "stacked"} [kind] `stacked`: a phone shows the columns below each other, without lines */
export function graph(columns, kind = "") {
  const height = ROW * Math.max(1, ...columns.map(({ cards }) => cards.length));
  const column = (/** @type {Column} */ { title, cards, lines, empty = "None" }) => html`<section aria-label=${title}>
      <h2>${title}</h2>
      ${cards.length ? html`<ul>${cards.map((card) => html`<li>${card}</li>`)}</ul>` : html`<p class="quiet">${empty}</p>`}
    </section>
    ${lines ? html`<svg class="lines" width=${GAP} height=${height} aria-hidden="true">${lines.map(curve)}</svg>` : null}`;
  return html`<div class="graph ${kind}" tabindex="0">${columns.map(column)}</div>`;
}
