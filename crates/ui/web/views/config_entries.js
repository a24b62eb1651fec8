/** The config entries of all kinds. */

import { path } from "../lib/api.js";
import { ask } from "../lib/ask.js";
import { Filtered } from "../lib/filtered.js";
import { html } from "../lib/lit.js";
import { header } from "../lib/parts.js";
import { readToShow } from "../lib/probe.js";
import { go, to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing } from "../lib/view.js";

/** @typedef {{ kind: string, name: string }} Entry */

const EVERY_MS = 10_000;
const ENTRY_KINDS = [
  "service-defaults", "service-router", "service-splitter", "service-resolver", "service-intentions", "proxy-defaults", "mesh",
  "ingress-gateway", "terminating-gateway", "api-gateway", "http-route", "tcp-route", "inline-certificate", "file-system-certificate",
  "exported-services", "jwt-provider",
];

/** @param {Entry} entry */
const row = ({ kind, name }) =>
  html`<span class="main"><a class="name" href=${to("config", kind, name)}>${name}</a></span> <span class="quiet">${kind}</span> <span></span>`;

class ConfigEntries extends Filtered {
  /** @type {Entry[] | null} */
  entries = null;
  /** The kinds that could not be read in full. @type {string[]} */
  unread = [];

  get heading() {
    return "Config entries";
  }

  /** Each kind is a request, and a browser opens few connections. So they are polled instead of being watched. */
  async start() {
    while (this.isConnected) {
      if (!document.hidden || !this.entries) await this.read();
      await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
    }
  }

  async read() {
    const lists = ENTRY_KINDS.map(async (kind) => {
      const { data, filtered } = await readToShow(path("config", kind)).catch(() => ({ data: [], filtered: true }));
      return { kind, filtered, entries: /** @type {{ Name?: string }[]} */ (data).map(({ Name = "mesh" }) => ({ kind, name: Name })) };
    });
    const all = await Promise.all(lists);
    this.unread = all.filter(({ filtered }) => filtered).map(({ kind }) => kind);
    this.entries = all.flatMap(({ entries }) => entries);
    this.update();
  }

  async create() {
    const body = html`<label>Kind <select name="kind">${ENTRY_KINDS.map((kind) => html`<option>${kind}</option>`)}</select></label>
      <label>Name <input name="name" required autocomplete="off" /></label>`;
    const form = await ask({ title: "New config entry", body, action: "Continue" });
    if (form) go(to("config", String(form.get("kind")), String(form.get("name"))));
  }

  content() {
    const top = header(this.heading, html`<button type="button" class="main" @click=${() => this.create()}>New entry…</button>`);
    if (!this.entries) return top;
    const found = this.matching(this.entries, ({ kind, name }) => [kind, name]);
    return html`${top} ${this.entries.length ? this.bar("Name or kind") : null}
    ${this.unread.length ? html`<p class="note">Entries of these kinds could not be read, and may be missing: ${this.unread.sort().join(", ")}.</p>` : null}
    ${found.length
      ? rows(found, ({ kind, name }) => `${kind}/${name}`, row, "Config entries", "acls")
      : nothing({ what: "config entries", isSearch: this.isNarrowed, hint: "Config entries set the protocols, routes and gateways of the mesh." })}`;
  }
}

customElements.define("config-view", ConfigEntries);
