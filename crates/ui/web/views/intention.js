/** One intention in a form. It need not exist yet. */

import { call, find, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { toIntention } from "../lib/bookmarks.js";
import { Form } from "../lib/form.js";
import { html } from "../lib/lit.js";
import { choice, header } from "../lib/parts.js";
import { go, to } from "../lib/router.js";

const EXACT = path("connect", "intentions", "exact");
/** The fields that the form shows, and those that say nothing about access. */
const KNOWN = [
  "SourceName", "DestinationName", "Action", "Permissions", "Description",
  "ID", "SourceNS", "DestinationNS", "SourceType", "Precedence", "CreatedAt", "UpdatedAt",
];
const EXAMPLE = [{ Action: "allow", HTTP: { PathPrefix: "/", Methods: ["GET"] } }];

/** Whether another intention to this destination has metadata. All of them then need an ID. @param {{ source: string, destination: string }} names */
async function hasMetadata({ source, destination }) {
  const { data } = await find(path("config", "service-intentions", destination));
  return (data?.Sources ?? []).some((/** @type {{ Name: string, LegacyMeta?: object }} */ other) => other.Name !== source && other.LegacyMeta);
}

class Intention extends Form {
  get isNew() {
    return this.place.parts[0] === "new";
  }

  get names() {
    const name = (/** @type {string} */ side) => String(this.draft.changes[side] ?? this.place.query.get(side) ?? "");
    return { source: name("source"), destination: name("destination") };
  }

  get heading() {
    return this.isNew ? "New intention" : `${this.names.source} → ${this.names.destination}`;
  }

  get above() {
    return html`<a href=${to("intentions")}>Intentions</a>`;
  }

  /** `allow`, `deny` or `rules`. @returns {string} */
  get action() {
    return this.draft.changes["action"] ?? this.base["Action"] ?? (this.draft.base ? "rules" : "allow");
  }

  get rules() {
    return this.draft.changes["rules"] ?? JSON.stringify(this.base["Permissions"] ?? EXAMPLE, null, 2);
  }

  start() {
    if (!this.isNew) this.follow(EXACT, this.names);
  }

  async save() {
    const { names, action } = this;
    const isDone = await this.submit("The intention is saved.", async () => {
      if (this.isNew && (await find(EXACT, { params: names })).data) throw new Error("Not saved: this intention exists already.");
      const access = action === "rules" ? { Permissions: JSON.parse(this.rules) } : { Action: action };
      const body = { SourceType: "consul", Description: this.draft.changes["Description"] ?? this.base["Description"], ...access };
      // An intention with an ID has metadata, which only that route keeps.
      const { ID, Meta } = this.base;
      const withId = { ...body, Meta, SourceName: names.source, DestinationName: names.destination };
      if (action !== "rules" && ID) return call(path("connect", "intentions", ID), { method: "PUT", body: withId });
      if (!(await hasMetadata(names))) return call(EXACT, { method: "PUT", params: names, body });
      if (action !== "rules") return call(path("connect", "intentions"), { method: "POST", body: withId });
      throw new Error(`Not saved: an intention to ${names.destination} has metadata, so none can have HTTP rules. Remove the Legacy fields from its config entry first.`);
    });
    if (isDone && this.isNew) go(toIntention(names.source, names.destination), { replace: true });
  }

  async discard() {
    const body = html`<p>A wildcard or the default policy then decides. Intentions are the same in all datacenters.</p>`;
    const question = { title: `Delete ${this.heading}?`, body, action: "Delete", isDangerous: true, done: "The intention is deleted." };
    if (!(await confirmed(question, () => call(EXACT, { method: "DELETE", params: this.names })))) return;
    this.discardDraft();
    go(to("intentions"), { replace: true });
  }

  content() {
    const remove = this.draft.base ? html`<button type="button" class="danger" @click=${() => this.discard()}>Delete…</button>` : null;
    const name = (/** @type {"source" | "destination"} */ side, /** @type {string} */ label) =>
      this.input(side, label, { start: this.names[side], hint: "a service, or * for all", isRequired: true });
    const fields = html`
      ${this.isNew ? [name("source", "Source"), name("destination", "Destination")] : null}
      ${this.isMissing ? html`<p class="note">These two have no intention of their own yet. Saving creates it.</p>` : null}
      ${choice("Action", this.action, [["allow", "Allow"], ["deny", "Deny"], ["rules", "By HTTP request"]], (action) => this.change("action", action))}
      ${this.action === "rules" ? this.area("rules", "Permissions, first match", { start: this.rules }) : null}
      ${this.input("Description", "Description")} ${this.otherFields(KNOWN)}
    `;
    return html`${header(this.heading, remove, this.above)} ${this.form(fields, () => this.save())}`;
  }
}

customElements.define("intention-view", Intention);
