/** Small pieces that many views use. */

import { ago, number } from "./format.js";
import { current, html, live, repeat } from "./lit.js";
import { glyphs } from "./icons.js";

/** @typedef {"passing" | "warning" | "critical" | "maintenance" | "unknown"} Status */
/** @typedef {{ passing: number, warning: number, critical: number, maintenance?: number }} Counts */

const MAINTENANCE = /^_(node|service)_maintenance/;
/** Statuses, most urgent first. */
const URGENCY = ["critical", "warning", "maintenance", "unknown", "passing"];

/** @param {keyof typeof glyphs} name */
export const icon = (name) => html`<span class="glyph ${name}">${glyphs[name]}</span>`;

/** A status as icon and word. @param {string} status @param {string} [text] */
export const badge = (status, text = status) =>
  html`<span class="badge ${known(status)}">${glyphs[known(status)]} ${text}</span>`;

/** A status as icon, with its word for screen readers. @param {string} status */
export const mark = (status) =>
  html`<span class="glyph ${known(status)}" title=${status}>${glyphs[known(status)]}<span class="unseen">${status}</span></span>`;

/** @param {string} status @returns {Status} */
const known = (status) =>
  status === "passing" || status === "warning" || status === "critical" || status === "maintenance" ? status : "unknown";

/** Compares statuses, most urgent first. @param {string} one @param {string} other */
export const urgency = (one, other) => URGENCY.indexOf(known(one)) - URGENCY.indexOf(known(other));

/**
 * The worst status of these checks. Maintenance takes precedence over critical, since it is intentional.
 * @param {{ Status: string, CheckID: string }[]} checks
 * @returns {Status}
 */
export function worst(checks) {
  if (checks.some((check) => MAINTENANCE.test(check.CheckID))) return "maintenance";
  if (checks.some((check) => check.Status === "critical")) return "critical";
  if (checks.some((check) => check.Status === "warning")) return "warning";
  return "passing";
}

/**
 * The counts per status, as a bar and as text.
 * @param {Counts} counts
 */
export function health({ passing, warning, critical, maintenance = 0 }) {
  const all = passing + warning + critical + maintenance;
  const parts = /** @type {[string, number][]} */ ([
    ["critical", critical],
    ["warning", warning],
    ["maintenance", maintenance],
    ["passing", passing],
  ]).filter(([, count]) => count > 0);
  let at = 0;
  const bars = parts.map(([status, count]) => {
    const from = at;
    at += count;
    return html`<svg x=${from} width=${count} height="1" class=${status}><rect width="100%" height="1" /></svg>`;
  });
  const [first] = parts;
  return html`<span class="health">
    <svg class="meter" viewBox="0 0 ${all || 1} 1" preserveAspectRatio="none" aria-hidden="true">${bars}</svg>
    <span class=${first && first[0] !== "passing" ? first[0] : "quiet"}>${first ? `${number(first[1])} ${first[0]}` : "no checks"}</span>
  </span>`;
}

/** @param {string[] | null | undefined} list @param {number} [most] */
export function tags(list, most = 6) {
  const all = list ?? [];
  const more = all.length - most;
  return html`<span class="tags"
    >${all.slice(0, most).map((tag) => html`<span class="tag" title=${tag}>${tag}</span>`)}${more > 0
      ? html`<span class="tag more" title=${all.slice(most).join(", ")}>+${more}</span>`
      : null}</span
  >`;
}

/** Every tag in full. @param {string[] | null | undefined} list */
export const allTags = (list) => (list?.length ? html`<p class="tags all">${list.map((tag) => html`<span class="tag">${tag}</span>`)}</p>` : null);

/** Links to the pages of one subject. @param {string} label @param {[string, string, boolean][]} links address, title, and whether it is open */
export const tabs = (label, links) =>
  html`<nav class="tabs" aria-label=${label}>
    ${links.map(([address, title, isOpen]) => html`<a href=${address} aria-current=${current(isOpen)}>${title}</a>`)}
  </nav>`;

/** Lets the browser save a file. @param {Blob} blob @param {string} name */
export function download(blob, name) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(blob);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000);
}

/** Metadata and other maps as a list of names and values. @param {Record<string, unknown> | null | undefined} map */
export function facts(map) {
  const rows = Object.entries(map ?? {}).filter(([, value]) => value !== "" && value !== null && value !== undefined);
  if (!rows.length) return null;
  return html`<dl class="facts">
    ${rows.map(
      ([name, value]) => html`<div>
        <dt>${name}</dt>
        <dd>${value}</dd>
      </div>`,
    )}
  </dl>`;
}

/** A relative time, with the exact time on hover. @param {number} time milliseconds */
export const when = (time) =>
  html`<time datetime=${new Date(time).toISOString()} title=${new Date(time).toLocaleString()}>${ago(time)}</time>`;

/**
 * @template T
 * @param {string[]} titles
 * @param {T[]} items
 * @param {(item: T) => unknown} key
 * @param {(item: T) => unknown[]} cells
 * @param {"" | "wrapped"} [kind] `wrapped`: long cells wrap, and on a phone each cell has its own line
 */
export const table = (titles, items, key, cells, kind = "") => html`
  <div class="panel scroll" tabindex="0">
    <table class=${kind}>
      <thead>
        <tr>
          ${titles.map((title) => html`<th>${title}</th>`)}
        </tr>
      </thead>
      <tbody>
        ${repeat(items, key, (item) => html`<tr>${cells(item).map((cell, at) => html`<td data-title=${cell ? titles[at] : ""}>${cell}</td>`)}</tr>`)}
      </tbody>
    </table>
  </div>
`;

/** A text that is copied with one click. @param {string} text @param {string} [shown] */
export const copyable = (text, shown = text) =>
  html`<button type="button" class="copy" data-copy=${text} title="Copy"><code>${shown}</code></button>`;

/** An abbreviated id. @param {string} id */
export const shortId = (id) => copyable(id, id.slice(0, 8));

/** The heading of a view with its actions. @param {unknown} title @param {unknown} [actions] @param {unknown} [above] */
export const header = (title, actions = null, above = null) => html`
  <header class="head">
    <div>
      ${above ? html`<nav class="crumbs" aria-label="Breadcrumb">${above}</nav>` : null}
      <h1>${title}</h1>
    </div>
    <div class="actions">${actions}</div>
  </header>
`;

/**
 * The input that filters a list as the user types.
 * @param {string} value
 * @param {(text: string) => void} onInput
 * @param {string} label
 */
export const search = (value, onInput, label) => html`
  <span class="search">
    ${glyphs.search}
    <input
      type="search"
      placeholder=${label}
      aria-label=${label}
      data-search
      .value=${live(value)}
      @input=${(/** @type {InputEvent} */ event) => onInput(/** @type {HTMLInputElement} */ (event.target).value)}
    />
    <kbd aria-hidden="true">/</kbd>
  </span>
`;

/**
 * A selector for a few options.
 * @param {string} label
 * @param {string} value
 * @param {[string, string, (number | undefined)?][]} options id, text, and how many there are
 * @param {(value: string) => void} onChange
 */
export const choice = (label, value, options, onChange) => html`
  <span class="choice" role="group" aria-label=${label}>
    ${options.map(
      ([id, text, count]) => html`<button type="button" aria-pressed=${String(id === value)} @click=${() => onChange(id)}>
        ${text}${count === undefined ? null : html` <span class="count">${number(count)}</span>`}
      </button>`,
    )}
  </span>
`;
