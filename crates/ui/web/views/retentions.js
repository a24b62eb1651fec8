/** The prefixes whose keys have a history, and their limits. */

import { call, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { goDuration, number, size } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header, table } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, nothing } from "../lib/view.js";

/** @typedef {{ Prefix: string, MaxVersions: number, MaxAge: string, MaxBytes: number, Bytes: number }} Retention */

/** The servers' defaults. @type {Retention} */
const NEW = { Prefix: "", MaxVersions: 20, MaxAge: "720h", MaxBytes: 64 * 2 ** 20, Bytes: 0 };

/** The address of a history. @param {"key" | "prefix"} kind @param {string} name */
export const toHistory = (kind, name) => `${to("history")}?${kind}=${encodeURIComponent(name)}`;

/** Whether this key or folder has a history. @param {Retention[] | undefined} retentions @param {string} key */
export const isKept = (retentions, key) => (retentions ?? []).some(({ Prefix }) => key.startsWith(Prefix));

/** @param {Retention | undefined} one */
const limits = (one) => String([one?.MaxVersions, one?.MaxAge, one?.MaxBytes]);

class Retentions extends View {
  get heading() {
    return "Key history";
  }

  start() {
    this.watch("retentions", path("kv-retention", ""));
  }

  /** @param {Retention} [stored] */
  async edit(stored) {
    const { Prefix, MaxVersions, MaxAge, MaxBytes } = stored ?? NEW;
    await confirmed(
      {
        title: stored ? `Limits of ${Prefix || "all keys"}` : "Keep a history",
        body: html`${stored ? null : html`<label>Prefix <input name="prefix" autocomplete="off" placeholder="Empty for all keys" /></label>`}
          <label>Versions of each key <input name="versions" type="number" min="1" required .value=${String(MaxVersions)} /></label>
          <label>Age <input name="age" placeholder="A time such as 12h or 7d" required autocomplete="off" .value=${MaxAge} /></label>
          <label>Bytes of all versions <input name="bytes" type="number" min="1" required .value=${String(MaxBytes)} /></label>
          <p class="quiet">Versions beyond a limit are dropped at once.</p>`,
        action: "Save",
        done: "The history is kept.",
      },
      async (form) => {
        const prefix = stored ? Prefix : String(form.get("prefix"));
        const all = /** @type {Retention[]} */ ((await call(path("kv-retention", ""))).data);
        if (limits(all.find((one) => one.Prefix === prefix)) !== limits(stored)) {
          throw new Error(stored ? "Not saved: somebody else has changed these limits." : "This prefix has a history already.");
        }
        const body = { MaxVersions: Number(form.get("versions")), MaxAge: goDuration(String(form.get("age"))), MaxBytes: Number(form.get("bytes")) };
        await call(path("kv-retention", prefix), { method: "PUT", body });
      },
    );
  }

  /** @param {Retention} retention */
  async discard({ Prefix }) {
    await confirmed(
      {
        title: `Turn off the history of ${Prefix || "all keys"}?`,
        body: html`<p>The old values are dropped. The keys stay as they are.</p>`,
        action: "Turn off",
        isDangerous: true,
        done: "The history is turned off.",
      },
      () => call(path("kv-retention", Prefix), { method: "DELETE" }),
    );
  }

  content() {
    const all = /** @type {Retention[]} */ (this.data["retentions"]);
    const cells = (/** @type {Retention} */ one) => [
      html`<a class="name" href=${toHistory("prefix", one.Prefix)}>${one.Prefix || "All keys"}</a>`,
      number(one.MaxVersions),
      one.MaxAge.replace(/h0m0s$/, "h"),
      `${size(one.Bytes)} of ${size(one.MaxBytes)}`,
      html`<div class="actions">
        <button type="button" @click=${() => this.edit(one)}>Limits…</button>
        <button type="button" class="danger" @click=${() => this.discard(one)}>Turn off…</button>
      </div>`,
    ];
    return html`
      ${header(this.heading, html`<button type="button" class="main" @click=${() => this.edit()}>Keep a history…</button>`)}
      ${all.length
        ? table(["Prefix", "Versions of each key", "Kept for", "Size", "Actions"], all, (one) => one.Prefix, cells)
        : nothing({
            what: "history",
            permission: "key:read",
            isFiltered: this.filtered.has("retentions"),
            hint: "A history shows who changed a key, and lets you undo changes and deletions.",
          })}
    `;
  }
}

customElements.define("retentions-view", Retentions);
