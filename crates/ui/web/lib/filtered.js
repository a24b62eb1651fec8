/** A view whose rows can be filtered by text and health. The filter is stored in the URL. */

import { counted } from "./format.js";
import { html } from "./lit.js";
import { choice, search } from "./parts.js";
import { remember } from "./router.js";
import { View } from "./view.js";

const HEALTH = /** @type {[string, string][]} */ ([
  ["critical", "Critical"],
  ["warning", "Warning"],
  ["maintenance", "Maintenance"],
  ["passing", "Passing"],
]);

export class Filtered extends View {
  constructor() {
    super();
    this.text = "";
    this.status = "";
    /** The number of rows that match the filter. */
    this.left = 0;
    /** @type {WeakMap<object, string>} searchable text, by row */
    this.texts = new WeakMap();
  }

  connectedCallback() {
    this.text = this.place.query.get("filter") ?? "";
    this.status = this.place.query.get("status") ?? "";
    super.connectedCallback();
  }

  get isNarrowed() {
    return Boolean(this.text || this.status);
  }

  /** @param {string} text @param {string} status */
  narrow(text, status) {
    this.text = text;
    this.status = status;
    remember("filter", text);
    remember("status", status);
    this.update();
  }

  /**
   * The rows that contain all words and have the chosen status.
   * @template {object} T
   * @param {T[]} rows
   * @param {(row: T) => unknown[]} texts everything that typing should find
   * @param {(row: T) => string} [status]
   * @returns {T[]}
   */
  matching(rows, texts, status = () => "") {
    const words = this.text.toLowerCase().split(/\s+/).filter(Boolean);
    const found = rows.filter((row) => {
      // Consul's addresses may have several statuses.
      if (this.status && !this.status.split(",").includes(status(row))) return false;
      if (!words.length) return true;
      let text = this.texts.get(row);
      if (text === undefined) this.texts.set(row, (text = texts(row).join("\n").toLowerCase()));
      return words.every((word) => text.includes(word));
    });
    this.left = found.length;
    return found;
  }

  /**
   * @param {string} label
   * @param {string[]} [statuses] the status of every row, for a choice by health
   */
  bar(label, statuses) {
    return html`<div class="bar">
      ${search(this.text, (text) => this.narrow(text, this.status), label)}
      ${statuses ? choice("Health", this.status, this.tally(statuses), (status) => this.narrow(this.text, status)) : null}
      <span class="unseen" role="status">${this.isNarrowed ? counted(this.left, "result") : ""}</span>
    </div>`;
  }

  /**
   * The filter choices that have matches, with their counts.
   * @param {string[]} statuses
   * @returns {[string, string, number][]}
   */
  tally(statuses) {
    const counts = new Map();
    for (const status of statuses) counts.set(status, (counts.get(status) ?? 0) + 1);
    const present = HEALTH.filter(([id]) => counts.has(id) || id === this.status);
    return [["", "All", statuses.length], ...present.map(([id, text]) => /** @type {[string, string, number]} */ ([id, text, counts.get(id) ?? 0]))];
  }
}

/** Metadata as searchable `name=value` strings. @param {Record<string, unknown> | null | undefined} meta */
export const pairs = (meta) => Object.entries(meta ?? {}).map(([name, value]) => `${name}=${value}`);
