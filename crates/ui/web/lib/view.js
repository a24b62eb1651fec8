/**
 * What all views share: live data, and one way to show that it is loading, empty, forbidden, failing or stale.
 */

import { token } from "./api.js";
import { html, render } from "./lit.js";
import { Live } from "./live.js";
import { header, icon } from "./parts.js";
import { causeOf, probe, readToShow } from "./probe.js";

/** @typedef {import("./api.js").ApiError} ApiError */

/** A view is an element. It watches data while it is in the page. */
export class View extends HTMLElement {
  constructor() {
    super();
    /** @type {Live[]} */
    this.lives = [];
    /** @type {Map<string, Live>} the queries of parts, which may fail without failing the view */
    this.parts = new Map();
    /** @type {Record<string, any>} what was loaded, by name */
    this.data = {};
    /** @type {Set<string>} names whose responses were filtered by ACLs */
    this.filtered = new Set();
    /** @type {Record<string, Headers>} the headers of the responses, by name */
    this.headers = {};
    this.place = /** @type {import("./router.js").Place} */ ({});
    this.isScheduled = false;
    /** Whether the autofocus field has been focused. This happens only once. */
    this.isFocused = false;
  }

  connectedCallback() {
    probe.follow();
    addEventListener("probed", this.probed);
    this.start();
    this.update();
  }

  disconnectedCallback() {
    removeEventListener("probed", this.probed);
    for (const live of [...this.lives, ...this.parts.values()]) live.stop();
    this.lives = [];
    this.parts.clear();
  }

  probed = () => {
    if (probe.trouble) {
      // These would wait for a leader, although a stale read could answer them.
      for (const live of [...this.lives, ...this.parts.values()]) if (!live.isAnswered) live.refresh();
    } else {
      // After an outage, a query may still wait on a dead connection, or for its next try.
      this.refresh();
    }
    this.update();
  };

  /** Why the shown data may be old; empty if no reason is known. */
  get doubt() {
    const error = this.lives.find((live) => live.error)?.error;
    return probe.trouble || (error ? causeOf(error) : "");
  }

  /** The last time at which all shown data was current; 0 if there is none. */
  get lastCurrent() {
    const parts = [...this.parts.values()].filter((live) => !live.error);
    const times = [...this.lives, ...parts].map((live) => (live.isBlocking ? Math.max(live.updated, probe.confirmed) : live.updated)).filter(Boolean);
    return times.length ? Math.min(...times) : 0;
  }

  /** Begins to watch; views override it. */
  start() {}

  /** The title of the page. */
  get heading() {
    return "";
  }

  /** Breadcrumb links. @returns {unknown} */
  get above() {
    return null;
  }

  /** @returns {unknown} */
  content() {
    return null;
  }

  /**
   * Watches an address; its data appears under `this.data[name]`.
   * @param {string} name
   * @param {string} address
   * @param {import("./live.js").Options} [options]
   */
  watch(name, address, options) {
    this.lives.push(this.query(name, address, options));
  }

  /** Watches the data of one part of the view. @param {string} name @param {string} address @param {import("./live.js").Options} [options] */
  watchPart(name, address, options) {
    this.parts.set(name, this.query(name, address, options));
  }

  /** Draws a part, or says why it can't be shown. @param {string} name @param {(data: any) => unknown} draw */
  shownPart(name, draw) {
    const error = this.parts.get(name)?.error;
    if (error) return html`<p class="quiet">${error.permission ? html`This requires ${needed(error.permission)}.` : `This can't be shown: ${error.message}`}</p>`;
    return name in this.data ? draw(this.data[name]) : null;
  }

  /** @param {string} name @param {string} address @param {import("./live.js").Options} [options] */
  query(name, address, options) {
    return new Live(
      address,
      ({ data, filtered, headers }) => {
        this.data[name] = data;
        this.headers[name] = headers;
        if (filtered) this.filtered.add(name);
        else this.filtered.delete(name);
        this.loaded(name);
        this.update();
      },
      { ...options, onState: () => this.update() },
    );
  }

  /** Called with each new response, before it is shown. @param {string} _name */
  loaded(_name) {}

  /** Reads once, without watching. @param {string} name @param {string} address @param {import("./api.js").Options} [options] */
  async load(name, address, options) {
    this.data[name] = (await readToShow(address, options)).data;
    this.update();
  }

  /** Schedules a render; consecutive calls are coalesced. */
  update() {
    if (this.isScheduled) return;
    this.isScheduled = true;
    queueMicrotask(() => {
      this.isScheduled = false;
      if (!this.isConnected) return;
      document.title = this.heading ? `${this.heading} · Curule` : "Curule";
      this.classList.toggle("old", this.doubt !== "");
      render(this.shown(), this);
      const field = this.isFocused ? null : this.querySelector("[autofocus]");
      if (field instanceof HTMLElement) {
        field.focus({ preventScroll: true });
        this.isFocused = true;
      }
      dispatchEvent(new Event("rendered"));
    });
  }

  /** @returns {unknown} */
  shown() {
    const failed = this.lives.find((live) => live.error && (!live.updated || live.error.isForbidden));
    if (failed?.error) return html`${header(this.heading, null, this.above)}${problem(failed.error)}`;
    const { doubt } = this;
    if (this.lives.some((live) => !live.updated)) return html`${doubt ? warning(`${doubt}.`) : null}${header(this.heading, null, this.above)}${loading()}`;
    return html`${doubt ? staleNote(doubt, this.lastCurrent) : null}${this.content()}`;
  }

  /** Refetches all data of this view. */
  refresh() {
    for (const live of [...this.lives, ...this.parts.values()]) live.refresh();
  }
}

/** Appears only after a moment: most responses are faster. */
const loading = () => html`<p class="state late" role="status"><span class="spinner"></span> Loading…</p>`;

/** @param {string} text */
const warning = (text) => html`<p class="note warning" role="status">${icon("warning")} <span>${text} Trying again…</span></p>`;

/** @param {string} cause @param {number} time of the shown state; 0 if it is unknown */
const staleNote = (cause, time) => warning(`${cause}. This page may be out of date${time ? `: it shows the state of ${new Date(time).toLocaleTimeString()}` : ""}.`);

/** Renders an error in place of the content. @param {ApiError} error */
export function problem(error) {
  if (error.isForbidden) return forbidden(error.permission, error.message);
  if (error.isWithoutAcls) return withoutAcls();
  return html`
    <div class="state" role="alert" data-state="error">
      ${icon("critical")}
      <h2>${error.status === 0 ? "The agent does not answer" : "This can't be shown"}</h2>
      <p>${error.status === 0 ? "The page tries again by itself." : error.message}</p>
    </div>
  `;
}

/** A permission as "service:read on web". @param {string} permission */
export function needed(permission) {
  const [what = "", ...where] = permission.split(" on ");
  return html`<code>${what}</code>${where.length ? html` on <code>${where.join(" on ")}</code>` : null}`;
}

/**
 * A missing permission, by name.
 * @param {string} permission
 * @param {string} [detail]
 */
export const forbidden = (permission, detail = "") => html`
  <div class="state" role="alert" data-state="forbidden">
    ${icon("lock")}
    <h2>${permission ? html`This requires ${needed(permission)}` : detail.includes("ACL not found") ? "Your token has ended" : "This is not allowed"}</h2>
    ${detail && !permission && !detail.includes("ACL not found") ? html`<p>${detail}</p>` : null}
    <p>
      ${!token.value ? "You are not logged in." : permission ? "Your token does not have this permission." : null}
      <button type="button" class="link" data-login>${token.value ? "Use another token" : "Log in"}</button>
    </p>
  </div>
`;

/** The notice that ACLs are disabled. */
const withoutAcls = () => html`
  <div class="state" data-state="off">
    ${icon("acls")}
    <h2>Access control is off</h2>
    <p class="quiet">
      Everybody who reaches this agent may read and change everything. To turn it on, set
      <code>acl { enabled = true }</code> on the servers and agents.
    </p>
  </div>
`;

/**
 * An empty list: nothing there, nothing that matches, or nothing that the token may see.
 * @param {{ what: string, permission?: string, isFiltered?: boolean, isSearch?: boolean, hint?: unknown }} facts
 */
export function nothing({ what, permission = "", isFiltered = false, isSearch = false, hint = null }) {
  if (isFiltered && !isSearch) return forbidden(permission);
  return html`
    <div class="state" data-state="empty">
      <h2>${isSearch ? `No ${what} match` : `No ${what}`}</h2>
      <p class="quiet">${isSearch ? "Change or clear the filter to see others." : hint}</p>
    </div>
  `;
}

/** Says that a result lacks something. @param {unknown} text */
export const partial = (text) => html`<p class="note">${icon("warning")} <span>${text}</span></p>`;

/** The agent does not say which permission is missing, so callers name each that can be. @param {string[]} permissions */
export const partly = (...permissions) => html`
  <p class="note">
    ${icon("lock")}
    <span>Some entries are left out: your token lacks ${permissions.map((one, at) => html`${at ? " or " : ""}<code>${one}</code>`)} for them.</span>
  </p>
`;
