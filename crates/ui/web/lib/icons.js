/** Icons. Each status has a shape of its own, so that colour is not needed to tell them apart. */

import { html } from "./html.js";

export const glyphs = {
  passing: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="8" r="7" fill="currentColor" /><path d="M4.8 8.3l2.2 2.2 4.2-4.6" fill="none" stroke="var(--surface)" stroke-width="1.8" /></svg>`,
  warning: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="M8 1l7.5 13.5H.5z" fill="currentColor" /><path d="M8 6v4M8 11.4v1.4" stroke="var(--surface)" stroke-width="1.7" /></svg>`,
  critical: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="M5 1h6l4 4v6l-4 4H5l-4-4V5z" fill="currentColor" /><path d="M5.3 5.3l5.4 5.4M10.7 5.3l-5.4 5.4" stroke="var(--surface)" stroke-width="1.8" /></svg>`,
  maintenance: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><rect x="1" y="1" width="14" height="14" rx="3" fill="currentColor" /><path d="M5.7 4.5v7M10.3 4.5v7" stroke="var(--surface)" stroke-width="1.9" /></svg>`,
  unknown: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="8" r="6" fill="none" stroke="currentColor" stroke-width="1.8" /></svg>`,
  leader: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="M8 1l2.1 4.6 5 .6-3.7 3.4 1 5L8 12l-4.4 2.6 1-5L.9 6.2l5-.6z" fill="currentColor" /></svg>`,
  folder: html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="M1.5 3.5a1 1 0 011-1h3.3l1.6 1.7h6.1a1 1 0 011 1v7.3a1 1 0 01-1 1h-11a1 1 0 01-1-1z" fill="currentColor" /></svg>`,
  file: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M3.5 1.8h5.6l3.4 3.4v9h-9zM9 2v3.4h3.4" /></svg>`,
  lock: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><rect x="3" y="7" width="10" height="7" rx="1.5" /><path d="M5 7V4.9a3 3 0 016 0V7" /></svg>`,
  search: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><circle cx="7" cy="7" r="4.6" /><path d="M10.4 10.4L14 14" /></svg>`,
  more: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M6 3.5L10.5 8 6 12.5" /></svg>`,
  menu: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M2 4h12M2 8h12M2 12h12" /></svg>`,
  services: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M8 1.8l5.4 3.1v6.2L8 14.2l-5.4-3.1V4.9zM2.8 5L8 8l5.2-3M8 8v6" /></svg>`,
  nodes: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><rect x="2" y="2.5" width="12" height="4.6" rx="1" /><rect x="2" y="8.9" width="12" height="4.6" rx="1" /><path d="M4.6 4.8h.1M4.6 11.2h.1" /></svg>`,
  queries: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M2 3.5h12M2 8h5M2 12.5h4" /><circle cx="10.7" cy="9.8" r="2.5" /><path d="M12.6 11.7l1.9 1.9" /></svg>`,
  kv: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><circle cx="5.2" cy="10.8" r="3" /><path d="M7.4 8.6l6.1-6.1M10.6 5.4l2 2" /></svg>`,
  sessions: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><rect x="3" y="7" width="10" height="7" rx="1.5" /><path d="M5 7V4.9a3 3 0 016 0V7" /></svg>`,
  events: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M9 1.8L3.6 9H8l-1 5.2L12.4 7H8z" /></svg>`,
  servers: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><circle cx="8" cy="3.6" r="1.8" /><circle cx="3.6" cy="11.8" r="1.8" /><circle cx="12.4" cy="11.8" r="1.8" /><path d="M7.1 5.2L4.5 10.2M8.9 5.2l2.6 5M5.4 11.8h5.2" /></svg>`,
  logs: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M2.5 3.5h11M2.5 6.5h11M2.5 9.5h11M2.5 12.5h6" /></svg>`,
  history: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M2.4 8a5.6 5.6 0 101.7-4M2.4 2.2v3h3M8 5v3.2l2.2 1.3" /></svg>`,
  audit: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M1.5 8S4 3.6 8 3.6 14.5 8 14.5 8 12 12.4 8 12.4 1.5 8 1.5 8z" /><circle cx="8" cy="8" r="1.9" /></svg>`,
  migration: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M2.5 5h11M10.5 2l3 3-3 3M13.5 11h-11M5.5 8l-3 3 3 3" /></svg>`,
  snapshots: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><rect x="2" y="2.5" width="12" height="3.5" rx="0.8" /><path d="M3 6v7.5h10V6M6.4 9h3.2" /></svg>`,
  acls: html`<svg class="icon line" viewBox="0 0 16 16" aria-hidden="true"><path d="M8 1.7l5.3 2v4.1c0 3.2-2.2 5.5-5.3 6.6-3.1-1.1-5.3-3.4-5.3-6.6V3.7z" /></svg>`,
};
