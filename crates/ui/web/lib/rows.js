/**
 * A list that stays smooth with any number of rows: only visible rows are in the DOM.
 *
 * All rows are equally tall. The arrow keys move between them; Home and End go to the first and the last.
 */

import { html, render, repeat } from "./lit.js";

/** Rows that are drawn beyond both edges of the window. */
const SPARE = 12;
/** Fingers need more room than a pointer. The style sheet has the same heights. */
const narrow = matchMedia("(max-width: 760px)");
const height = () => (narrow.matches ? 52 : 40);

/** @template T */
export class Rows extends HTMLElement {
  constructor() {
    super();
    /** @type {T[]} */
    this.rows = [];
    /** @type {(item: T) => unknown} */
    this.drawn = () => null;
    /** @type {(item: T) => unknown} */
    this.keyOf = (item) => item;
    this.first = 0;
    this.last = 0;
    this.height = 0;
  }

  connectedCallback() {
    this.setAttribute("role", "list");
    addEventListener("scroll", this.moved, { passive: true });
    addEventListener("resize", this.moved, { passive: true });
    this.addEventListener("keydown", this.pressed);
    this.show(true);
  }

  disconnectedCallback() {
    removeEventListener("scroll", this.moved);
    removeEventListener("resize", this.moved);
  }

  /** @param {{ items: T[], draw: (item: T) => unknown, key: (item: T) => unknown }} given */
  set list({ items, draw, key }) {
    this.keyOf = key;
    this.rows = items;
    this.drawn = draw;
    if (this.isConnected) this.show(true);
  }

  get list() {
    return { items: this.rows, draw: this.drawn, key: this.keyOf };
  }

  moved = () => this.show(false);

  /** @param {boolean} isNew whether rows have changed, not only the window */
  show(isNew) {
    const top = -this.getBoundingClientRect().top;
    const each = height();
    const from = Math.max(0, Math.min(Math.floor(top / each), this.rows.length - 1));
    const to = Math.min(this.rows.length, Math.ceil((top + innerHeight) / each));
    if (!isNew && each === this.height && from >= this.first && to <= this.last) return;
    this.height = each;
    this.first = Math.max(0, from - SPARE);
    this.last = Math.min(this.rows.length, Math.max(from, to) + SPARE);
    this.style.height = `${this.rows.length * each}px`;
    const row = (/** @type {T} */ item, /** @type {number} */ at) =>
      html`<div class="row" role="listitem" data-at=${this.first + at} aria-posinset=${this.first + at + 1} aria-setsize=${this.rows.length}>
        ${this.drawn(item)}
      </div>`;
    render(repeat(this.rows.slice(this.first, this.last), this.keyOf, row), this);
    this.querySelectorAll(".row").forEach((row) => {
      const at = Number(/** @type {HTMLElement} */ (row).dataset["at"]);
      /** @type {HTMLElement} */ (row).style.top = `${at * each}px`;
    });
  }

  /** @param {KeyboardEvent} event */
  pressed = (event) => {
    const row = event.target instanceof Element ? event.target.closest(".row") : null;
    if (!row || event.target instanceof HTMLInputElement) return;
    const at = Number(/** @type {HTMLElement} */ (row).dataset["at"]);
    const next = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: this.rows.length - 1 }[event.key];
    if (next === undefined || next < 0 || next >= this.rows.length) return;
    event.preventDefault();
    this.focusRow(next);
  };

  /** Moves to a row, wherever it is. @param {number} at */
  focusRow(at) {
    const top = this.getBoundingClientRect().top + at * height();
    if (top < 80) scrollBy(0, top - 80);
    else if (top + height() > innerHeight) scrollBy(0, top + height() - innerHeight);
    this.show(true);
    /** @type {HTMLElement | null} */ (this.querySelector(`[data-at="${at}"] a, [data-at="${at}"] button`))?.focus();
  }
}

customElements.define("long-list", Rows);

/**
 * @template T
 * @param {T[]} items
 * @param {(item: T) => unknown} key tells the items apart, so that the focus stays with its item
 * @param {(item: T) => unknown} draw gives one element for each column
 * @param {string} label
 * @param {string} [kind] names the widths of the columns in the style sheet
 * @param {string[]} [titles] of the columns
 */
export const rows = (items, key, draw, label, kind = "names", titles = []) => html`
  ${titles.length
    ? html`<div class="titles ${kind}" aria-hidden="true">${titles.map((title) => html`<span>${title}</span>`)}</div>`
    : null}
  <long-list class=${kind} aria-label=${label} .list=${{ items, draw, key }}></long-list>
`;
