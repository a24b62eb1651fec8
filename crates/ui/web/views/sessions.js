/** Sessions, and the keys that they lock. */

import { call, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { Filtered } from "../lib/filtered.js";
import { duration } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header, shortId } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing, partly } from "../lib/view.js";
import { toKey } from "./keys.js";

/**
 * @typedef {{ ID: string, Name: string, Node: string, TTL: string, Behavior: string, LockDelay: number,
 *   NodeChecks: string[] | null, ServiceChecks: { ID: string }[] | null }} Session
 * @typedef {{ Key: string, Session: string }} Lock
 */

/** The number of locked keys listed per row. */
const NAMED = 2;
/** Every write of a key would wake this query, so it is polled instead. */
const LOCKS_EVERY_MS = 5000;

class Sessions extends Filtered {
  constructor() {
    super();
    /** @type {Map<string, string[]>} keys by session */
    this.locks = new Map();
  }

  get heading() {
    return "Sessions and locks";
  }

  start() {
    this.watch("sessions", path("session", "list"));
    this.watch("locks", path("kv", ""), { params: { recurse: true, locked: true }, optional: true, everyMs: LOCKS_EVERY_MS });
  }

  loaded(/** @type {string} */ name) {
    if (name !== "locks") return;
    this.locks = new Map();
    for (const { Key, Session } of /** @type {Lock[]} */ (this.data["locks"] ?? [])) {
      this.locks.set(Session, [...(this.locks.get(Session) ?? []), Key]);
    }
  }

  /** @param {Session} session */
  async destroy(session) {
    const locks = this.locks.get(session.ID) ?? [];
    const effect = session.Behavior === "delete" ? "deletes the keys that it locks" : "releases its locks";
    const done = await confirmed(
      {
        title: `Destroy the session ${session.Name || session.ID}?`,
        body: html`<p>This ${effect}. Its owner on <b>${session.Node}</b> has to begin again.</p>
          ${locks.length ? html`<ul>${locks.map((key) => html`<li><code>${key}</code></li>`)}</ul>` : null}`,
        action: "Destroy",
        isDangerous: true,
        done: "The session is destroyed.",
      },
      () => call(path("session", "destroy", session.ID), { method: "PUT" }),
    );
    if (done) this.refresh();
  }

  content() {
    const all = /** @type {Session[]} */ (this.data["sessions"]);
    const texts = (/** @type {Session} */ { ID, Name, Node }) => [ID, Name, Node, ...(this.locks.get(ID) ?? [])];
    const found = this.matching(all, texts);
    return html`
      ${header(this.heading)} ${all.length ? this.bar("Name, node, key or id") : null}
      ${this.filtered.has("sessions") && all.length ? partly("session:read") : null}
      ${found.length
        ? rows(found, (session) => session.ID, (session) => this.row(session), "Sessions", "sessions", ["Session", "Id", "Node", "Locks", "Ends", ""])
        : nothing({
            what: "sessions",
            permission: "session:read",
            isFiltered: this.filtered.has("sessions"),
            isSearch: this.isNarrowed && all.length > 0,
            hint: "Clients create them to lock keys.",
          })}
    `;
  }

  /** @param {Session} session */
  row(session) {
    const checks = [...(session.NodeChecks ?? []), ...(session.ServiceChecks ?? []).map(({ ID }) => ID)];
    const ends = [session.TTL && `${session.TTL} after its last renewal`, checks.length && `when ${checks.join(" or ")} fails`];
    const locks = this.locks.get(session.ID) ?? [];
    const details = `When it ends, its locks are ${session.Behavior === "delete" ? "deleted" : "released"}; lock-delay ${duration(session.LockDelay)}`;
    return html`
      <span class="main"><b class="name">${session.Name || "(no name)"}</b></span>
      ${shortId(session.ID)}
      <a class="cut" href=${to("nodes", session.Node)}>${session.Node}</a>
      <span class="cut">
        ${locks.slice(0, NAMED).map((key) => html`<a href=${toKey(key)}>${key}</a> `)}
        ${locks.length > NAMED ? html`<span class="quiet">and ${locks.length - NAMED} more</span>` : null}
        ${locks.length ? null : html`<span class="quiet">none</span>`}
      </span>
      <span class="quiet cut" title=${details}>${ends.filter(Boolean).join(", or ") || "only when it is destroyed"}</span>
      <button type="button" class="danger" @click=${() => this.destroy(session)}>Destroy…</button>
    `;
  }
}

customElements.define("sessions-view", Sessions);
