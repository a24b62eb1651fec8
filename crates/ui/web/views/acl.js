/**
 * One ACL object in a form.
 *
 * Policies have an editor for their rules that can be tried before they are saved. Tokens and roles choose policies and
 * roles by name. Auth methods and binding rules are edited as JSON, since their fields depend on their type.
 */

import { call, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { Form, OF_SERVERS } from "../lib/form.js";
import { goDuration } from "../lib/format.js";
import { html, live, repeat } from "../lib/lit.js";
import { badge, copyable, header, search } from "../lib/parts.js";
import { go, to } from "../lib/router.js";
import { editable } from "../lib/text.js";
import { nothing } from "../lib/view.js";
import { KINDS, nameOf } from "./acls.js";

/** @typedef {Record<string, any>} Row */

/** The fields that each form shows. @type {Record<string, string[]>} */
const SHOWN = {
  policies: ["ID", "Name", "Description", "Datacenters", "Rules"],
  roles: ["ID", "Name", "Description", "Policies"],
  tokens: ["AccessorID", "SecretID", "Description", "Policies", "Roles", "ExpirationTime", "Local"],
};
/** A token of Consul 1.3 has these fields. Only `/v1/acl/update` takes them. */
const LEGACY = ["Type", "Rules"];
/** A longer list of boxes gets a filter. */
const BOXES_MAX = 12;
const RESOURCES = ["key", "service", "node", "agent", "session", "event", "query", "acl", "operator", "keyring", "intention", "mesh"];
const LISTS_EVERY_MS = 10_000;
/** Initial values for a new auth method or binding rule. @type {Record<string, Row>} */
const STARTS = {
  "auth-methods": { Name: "", Type: "jwt", Description: "", Config: { JWTValidationPubKeys: [], BoundAudiences: [] } },
  "binding-rules": { AuthMethod: "", BindType: "service", BindName: "", Selector: "", Description: "" },
};

/** @param {string} text */
const names = (text = "") => text.split(/[\s,]+/).filter(Boolean);

/**
 * Lists that are edited as one line for each item, with colons between its parts.
 * @type {Record<string, { label: string, hint: string, parts: (item: Row) => unknown[], item: (parts: string[]) => Row }>}
 */
const LINES = {
  ServiceIdentities: {
    label: "Service identities",
    hint: "One on each line: web, or web:dc1,dc2",
    parts: (item) => [item["ServiceName"], item["Datacenters"]],
    item: ([ServiceName, datacenters]) => ({ ServiceName, Datacenters: names(datacenters) }),
  },
  NodeIdentities: {
    label: "Node identities",
    hint: "One on each line: app-1:dc1",
    parts: (item) => [item["NodeName"], item["Datacenter"]],
    item: ([NodeName, Datacenter]) => ({ NodeName, Datacenter }),
  },
  TemplatedPolicies: {
    label: "Templates",
    hint: "One on each line: builtin/dns, or builtin/service:web:dc1,dc2",
    parts: (item) => [item["TemplateName"], item["TemplateVariables"]?.Name ?? item["TemplateVariables"]?.name, item["Datacenters"]],
    item: ([TemplateName, Name, datacenters]) => ({ TemplateName, TemplateVariables: Name ? { Name } : null, Datacenters: names(datacenters) }),
  },
};

/** Turns the text of a field into its value. @param {string} field @param {any} typed */
function valueOf(field, typed) {
  const lines = LINES[field];
  if (lines) return String(typed).split("\n").filter((line) => line.trim()).map((line) => lines.item(line.split(":").map((part) => part.trim())));
  if (field === "ExpirationTTL") return ["", "never"].includes(typed.trim()) ? "" : goDuration(typed);
  return field === "Datacenters" ? names(typed) : typed;
}

class Acl extends Form {
  /** @type {unknown} the result of testing the rules */
  tried = null;
  isRevealed = false;
  /** What the user has typed to narrow a list of boxes. @type {Record<string, string>} */
  narrowed = {};

  get kind() {
    return /** @type {typeof KINDS[string]} */ (KINDS[this.name]);
  }

  get name() {
    return this.place.parts[0] ?? "";
  }

  get objectId() {
    return this.place.parts[1] ?? "";
  }

  get isNew() {
    return this.objectId === "new";
  }

  get heading() {
    return this.isNew ? `New ${this.kind.one}` : nameOf(this.base) || this.objectId;
  }

  get above() {
    return html`<a href=${to("acls")}>Access control</a> / <a href=${to("acls", this.name)}>${this.kind.title}</a>`;
  }

  get json() {
    return editable(this.draft.base || JSON.stringify(STARTS[this.name]));
  }

  start() {
    if (!this.isNew) this.follow(path("acl", this.kind.item, this.objectId));
    if (this.name === "tokens" || this.name === "roles") this.watch("Policies", path("acl", "policies"), { everyMs: LISTS_EVERY_MS });
    if (this.name === "tokens") this.watch("Roles", path("acl", "roles"), { everyMs: LISTS_EVERY_MS });
  }

  /** The object as the user has seen and changed it. */
  body() {
    const { changes } = this.draft;
    if (this.name in STARTS) return changes["json"] ?? this.json;
    const unsent = this.name === "tokens" ? [...OF_SERVERS, ...LEGACY] : OF_SERVERS;
    const row = Object.fromEntries(Object.entries(this.base).filter(([field]) => !unsent.includes(field)));
    for (const [field, typed] of Object.entries(changes)) {
      const isLinks = field === "Policies" || field === "Roles";
      row[field] = isLinks ? [...this.chosen(field)].map((ID) => ({ ID })) : valueOf(field, typed);
    }
    if (!row["ExpirationTTL"]) delete row["ExpirationTTL"];
    return row;
  }

  async save() {
    let id = "";
    const isDone = await this.submit(`The ${this.kind.one} is saved.`, async () => {
      const address = path("acl", this.kind.item, ...(this.isNew ? [] : [this.objectId]));
      id = (await call(address, { method: "PUT", body: this.body() })).data[this.kind.id];
    });
    if (isDone && this.isNew) go(to("acls", this.name, id), { replace: true });
  }

  async discard() {
    const done = await confirmed(
      {
        title: `Delete ${this.heading}?`,
        body: html`<p>Whatever it allowed is refused at once${this.base["Local"] ? "" : ", in all datacenters"}.</p>`,
        action: "Delete",
        isDangerous: true,
        done: `The ${this.kind.one} is deleted.`,
      },
      () => call(path("acl", this.kind.item, this.objectId), { method: "DELETE" }),
    );
    if (!done) return;
    this.discardDraft();
    go(to("acls", this.name), { replace: true });
  }

  /** Asks what the rules in the editor would allow. */
  async try() {
    const field = (/** @type {string} */ name) =>
      /** @type {HTMLInputElement | null} */ (this.querySelector(`[name="${name}"]`))?.value ?? "";
    const params = { resource: field("resource"), segment: field("segment"), access: field("access") };
    try {
      const { data } = await call(path("acl", "explain"), { method: "PUT", params, body: this.body()["Rules"] ?? "" });
      this.tried = html`${badge(data.Allowed ? "passing" : "critical", data.Allowed ? "allowed" : "denied")}
      ${data.Rule ? html`by <code>${data.Rule}</code>` : "no rule speaks of it, so the default policy decides"}
      ${data.Needed ? html`<br />This rule would allow it: <code>${data.Needed}</code>` : null}`;
    } catch (error) {
      this.tried = html`<span class="critical">${error instanceof Error ? error.message : ""}</span>`;
    }
    this.update();
  }

  content() {
    const hint = this.name === "tokens" ? "This token does not exist. It may have expired or been deleted." : null;
    if (this.isMissing) return html`${header(this.heading, null, this.above)} ${nothing({ what: `such ${this.kind.one}`, hint })}`;
    const row = this.base;
    const isBuiltIn = this.name === "policies" && this.objectId.startsWith("00000000-0000-0000-0000-0000000000");
    const remove = this.isNew || isBuiltIn ? null : html`<button type="button" class="danger" @click=${() => this.discard()}>Delete…</button>`;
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
            ${row["ExpirationTime"] ? html`<div><dt>ends</dt><dd>${new Date(row["ExpirationTime"]).toLocaleString()}</dd></div>` : null}
            ${row["Local"] ? html`<div><dt>valid</dt><dd>only in this datacenter</dd></div>` : null}
          </dl>`}
      ${this.form(this.name in STARTS ? [this.area("json", "Definition", { start: this.json }), this.changesOf("json", this.json)] : this.fields(), () => this.save())}
    `;
  }

  fields() {
    const { name } = this;
    const local = (/** @type {Event} */ event) => this.change("Local", /** @type {HTMLInputElement} */ (event.target).checked);
    return html`
      ${name === "tokens" ? null : this.input("Name", "Name", { isRequired: true })} ${this.input("Description", "Description")}
      ${name === "policies" ? this.rules() : this.links()}
      ${this.otherFields([...(SHOWN[name] ?? []), ...(name === "policies" ? [] : Object.keys(LINES))])}
      ${name === "tokens" && this.isNew
        ? html`${this.input("ExpirationTTL", "Ends after", { hint: "never, or a time such as 12h or 7d" })}
            <label class="line">
              <input type="checkbox" .checked=${live(this.draft.changes["Local"] === true)} @change=${local} /> Only in this datacenter
            </label>`
        : null}
    `;
  }

  links() {
    const lines = Object.entries(LINES).map(([field, { label, hint, parts }]) => {
      const items = /** @type {Row[]} */ (this.base[field] ?? []);
      const start = items.map((item) => parts(item).join(":").replace(/:+$/, "")).join("\n");
      return this.area(field, label, { start, hint, isShort: true });
    });
    return html`${this.boxes("Policies")} ${this.name === "tokens" ? this.boxes("Roles") : null} ${lines}`;
  }

  /** The IDs that are ticked. The draft has only the boxes that the user has clicked. @param {string} field */
  chosen(field) {
    const ids = new Set(/** @type {Row[]} */ (this.base[field] ?? []).map((link) => String(link["ID"])));
    for (const [id, isTicked] of Object.entries(this.draft.changes[field] ?? {})) ids[isTicked ? "add" : "delete"](id);
    // A policy that was deleted meanwhile is no longer shown, so it is not saved.
    return new Set(/** @type {Row[]} */ (this.data[field] ?? []).map((row) => String(row["ID"])).filter((id) => ids.has(id)));
  }

  /** @param {string} field */
  boxes(field) {
    const [all, chosen] = [/** @type {Row[]} */ (this.data[field] ?? []), this.chosen(field)];
    const box = (/** @type {Row} */ { ID, Name }) => {
      const ticked = (/** @type {Event} */ event) =>
        this.change(field, { ...this.draft.changes[field], [ID]: /** @type {HTMLInputElement} */ (event.target).checked });
      return html`<label class="line"><input type="checkbox" .checked=${live(chosen.has(ID))} @change=${ticked} /> ${Name}</label>`;
    };
    const text = this.narrowed[field] ?? "";
    const narrow = (/** @type {string} */ typed) => ((this.narrowed[field] = typed), this.update());
    // The order follows the stored links, so that a box does not move when it is clicked.
    const stored = new Set(/** @type {Row[]} */ (this.base[field] ?? []).map((link) => link["ID"]));
    const shown = all
      .filter((row) => chosen.has(row["ID"]) || row["Name"].toLowerCase().includes(text.toLowerCase()))
      .sort((one, other) => Number(stored.has(other["ID"])) - Number(stored.has(one["ID"])));
    return html`<fieldset class="boxes">
      <legend>${field}</legend>
      ${all.length > BOXES_MAX ? html`<div class="bar">${search(text, narrow, `Find ${field.toLowerCase()}`)}</div>` : null}
      ${all.length ? repeat(shown, (row) => row["ID"], box) : html`<span class="quiet">There are none yet.</span>`}
    </fieldset>`;
  }

  rules() {
    return html`
      ${this.input("Datacenters", "Datacenters", { start: (this.base["Datacenters"] ?? []).join(", "), hint: "all" })}
      ${this.area("Rules", "Rules")} ${this.changesOf("Rules", this.base["Rules"] ?? "")}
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

customElements.define("acl-view", Acl);
