/**
 * One ACL object in a form.
 *
 * Policies have an editor for their rules that can be tried before they are saved. Tokens and roles choose policies and
 * roles by name. Auth methods and binding rules are edited as JSON, since their fields depend on their type.
 */

import { call, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { html, keyed } from "../lib/html.js";
import { badge, copyable, header, tags } from "../lib/parts.js";
import { go, to } from "../lib/router.js";
import { View } from "../lib/view.js";
import { KINDS, identities, nameOf } from "./acls.js";

/** @typedef {Record<string, any>} Row */

/** Fields that the server sets. */
const SERVERS = ["CreateIndex", "ModifyIndex", "CreateTime", "Hash"];
const RESOURCES = ["key", "service", "node", "agent", "session", "event", "query", "acl", "operator", "keyring", "intention", "mesh"];
/** Initial values for a new auth method or binding rule. @type {Record<string, Row>} */
const STARTS = {
  "auth-methods": { Name: "", Type: "jwt", Description: "", Config: { JWTValidationPubKeys: [], BoundAudiences: [] } },
  "binding-rules": { AuthMethod: "", BindType: "service", BindName: "", Selector: "", Description: "" },
};

class Acl extends View {
  constructor() {
    super();
    /** @type {Row} what is being edited */
    this.row = {};
    /** @type {unknown} the result of testing the rules */
    this.tried = null;
    this.isReady = false;
    this.isRevealed = false;
    /** @type {Record<string, string>} texts as typed, by field */
    this.typed = {};
  }

  get kind() {
    return /** @type {typeof KINDS[string]} */ (KINDS[this.name] ?? KINDS["tokens"]);
  }

  get name() {
    return this.place.parts[0] ?? "tokens";
  }

  get isNew() {
    return this.place.parts[1] === "new";
  }

  get heading() {
    return this.isNew ? `New ${this.kind.one}` : nameOf(this.row);
  }

  get above() {
    return html`<a href=${to("acls")}>Access control</a> / <a href=${to("acls", this.name)}>${this.kind.title}</a>`;
  }

  start() {
    if (this.isNew) {
      this.row = structuredClone(STARTS[this.name] ?? {});
      this.isReady = true;
    } else {
      // Not watched: a form must not change while somebody fills it in.
      this.watch("row", path("acl", this.kind.item, this.place.parts[1] ?? ""), { everyMs: 1e9 });
    }
    if (this.name === "tokens" || this.name === "roles") {
      this.watch("policies", path("acl", "policies"), { everyMs: 1e9 });
      if (this.name === "tokens") this.watch("roles", path("acl", "roles"), { everyMs: 1e9 });
    }
  }

  loaded(/** @type {string} */ name) {
    if (name !== "row") return;
    this.row = structuredClone(this.data["row"]);
    this.isReady = true;
  }

  /** @param {SubmitEvent} event */
  async save(event) {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const id = this.isNew ? [] : [this.row[this.kind.id]];
    let saved = /** @type {Row} */ ({});
    const done = await attempt(`The ${this.kind.one} is saved.`, async () => {
      saved = (await call(path("acl", this.kind.item, ...id), { method: "PUT", body: this.filled(form) })).data;
    });
    if (!done) return;
    this.row = saved;
    this.typed = {};
    if (this.isNew) go(to("acls", this.name, saved[this.kind.id]), { replace: true });
    else this.refresh();
  }

  /** Builds the object from the form. @param {FormData} form @returns {Row} */
  filled(form) {
    const text = (/** @type {string} */ name) => String(form.get(name) ?? "");
    const json = form.get("json");
    if (json !== null) return JSON.parse(String(json));
    const row = Object.fromEntries(Object.entries(this.row).filter(([name]) => !SERVERS.includes(name)));
    row["Description"] = text("description");
    if (this.name !== "tokens") row["Name"] = text("name");
    if (this.name === "policies") row["Rules"] = text("rules");
    else row["Policies"] = form.getAll("policy").map((id) => ({ ID: id }));
    if (this.name === "tokens") {
      row["Roles"] = form.getAll("role").map((id) => ({ ID: id }));
      if (this.isNew && form.has("local")) row["Local"] = true;
      if (this.isNew && text("ttl")) row["ExpirationTTL"] = text("ttl");
    }
    return row;
  }

  async discard() {
    const done = await confirmed(
      {
        title: `Delete ${this.heading}?`,
        body: html`<p>Whatever it allowed is refused at once.</p>`,
        action: "Delete",
        isDangerous: true,
        done: `The ${this.kind.one} is deleted.`,
      },
      () => call(path("acl", this.kind.item, this.row[this.kind.id]), { method: "DELETE" }),
    );
    if (done) go(to("acls", this.name), { replace: true });
  }

  /** Asks what the rules in the editor would allow. */
  async try() {
    const field = (/** @type {string} */ name) =>
      /** @type {HTMLInputElement | null} */ (this.querySelector(`[name="${name}"]`))?.value ?? "";
    const params = { resource: field("resource"), segment: field("segment"), access: field("access") };
    try {
      const { data } = await call(path("acl", "explain"), { method: "PUT", params, body: field("rules") });
      this.tried = html`${badge(data.Allowed ? "passing" : "critical", data.Allowed ? "allowed" : "denied")}
      ${data.Rule ? html`by <code>${data.Rule}</code>` : "no rule speaks of it, so the default policy decides"}
      ${data.Needed ? html`<br />This rule would allow it: <code>${data.Needed}</code>` : null}`;
    } catch (error) {
      this.tried = html`<span class="critical">${error instanceof Error ? error.message : ""}</span>`;
    }
    this.update();
  }

  content() {
    if (!this.isReady) return null;
    const { row, name } = this;
    const isBuiltIn = name === "policies" && row["ID"]?.startsWith("00000000-0000-0000-0000-0000000000");
    const remove =
      this.isNew || isBuiltIn
        ? null
        : html`<button type="button" class="danger" @click=${() => this.discard()}>Delete…</button>`;
    return html`
      ${header(this.heading, remove, this.above)}
      ${this.isNew
        ? null
        : html`<dl class="facts">
            <div><dt>${this.kind.id === "AccessorID" ? "accessor id" : "id"}</dt><dd>${copyable(row[this.kind.id])}</dd></div>
            ${row["SecretID"]
              ? html`<div><dt>secret</dt><dd>${copyable(row["SecretID"], this.isRevealed ? row["SecretID"] : "••••••••")}
                  <button type="button" class="link" @click=${() => ((this.isRevealed = !this.isRevealed), this.update())}>
                    ${this.isRevealed ? "Hide" : "Show"}
                  </button></dd></div>`
              : null}
          </dl>`}
      <form class="form" @submit=${(/** @type {SubmitEvent} */ event) => this.save(event)}>
        ${name === "auth-methods" || name === "binding-rules" ? this.json() : this.fields()}
        <div class="actions"><button type="submit" class="main">Save</button></div>
      </form>
    `;
  }

  json() {
    const shown = Object.fromEntries(Object.entries(this.row).filter(([name]) => !SERVERS.includes(name)));
    return html`<label>
      Definition
      ${this.area("json", JSON.stringify(shown, null, 2))}
    </label>`;
  }

  fields() {
    const { row, name } = this;
    const chosen = (/** @type {string} */ list) =>
      new Set((row[list] ?? []).map((/** @type {Row} */ link) => link["ID"]));
    return html`
      ${name === "tokens"
        ? null
        : html`<label>Name <input name="name" required autocomplete="off" value=${row["Name"] ?? ""} /></label>`}
      <label>Description <input name="description" autocomplete="off" value=${row["Description"] ?? ""} /></label>
      ${name === "policies" ? this.rules() : boxes("Policies", "policy", this.data["policies"], chosen("Policies"))}
      ${name === "tokens" ? boxes("Roles", "role", this.data["roles"], chosen("Roles")) : null}
      ${identities(row).length ? html`<p>It also has what these need: ${tags(identities(row))}</p>` : null}
      ${name === "tokens" && this.isNew
        ? html`<label>Ends after <input name="ttl" placeholder="never, or a time such as 24h" autocomplete="off" /></label>
            <label class="line"><input type="checkbox" name="local" /> Only in this datacenter</label>`
        : null}
    `;
  }

  /** A text area that keeps the user's input across renders. @param {string} name @param {string} start */
  area(name, start) {
    const typed = (/** @type {Event} */ event) =>
      (this.typed[name] = /** @type {HTMLTextAreaElement} */ (event.target).value);
    return html`<textarea name=${name} class="value" spellcheck="false" .value=${this.typed[name] ?? start} @input=${typed}></textarea>`;
  }

  rules() {
    return html`
      <label>
        Rules
        ${this.area("rules", this.row["Rules"] ?? "")}
      </label>
      <fieldset>
        <legend>Try these rules before saving</legend>
        <div class="bar">
          <select name="resource" aria-label="Resource">
            ${RESOURCES.map((resource) => html`<option value=${resource}>${resource}</option>`)}
          </select>
          <input name="segment" aria-label="Name of the resource" placeholder="Name, for example web" autocomplete="off" />
          <select name="access" aria-label="Access">
            <option value="read">read</option>
            <option value="write">write</option>
          </select>
          <button type="button" @click=${() => this.try()}>Try</button>
        </div>
        <p role="status">${this.tried}</p>
      </fieldset>
    `;
  }
}

/** @param {string} title @param {string} name @param {Row[]} all @param {Set<string>} chosen */
const boxes = (title, name, all, chosen) => html`
  <fieldset class="boxes">
    <legend>${title}</legend>
    ${(all ?? []).map((row) =>
      keyed(
        row["ID"],
        html`<label class="line">
          <input type="checkbox" name=${name} value=${row["ID"]} checked=${chosen.has(row["ID"])} /> ${row["Name"]}
        </label>`,
      ),
    )}
    ${all?.length ? null : html`<span class="quiet">There are none yet.</span>`}
  </fieldset>
`;

customElements.define("acl-view", Acl);
