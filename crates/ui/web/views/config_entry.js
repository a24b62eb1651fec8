/** One config entry as JSON. It need not exist yet. The agent converts a text in HCL. */

import { call, find, path, primaryDatacenter } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { diff } from "../lib/diff.js";
import { Form } from "../lib/form.js";
import { html } from "../lib/lit.js";
import { header } from "../lib/parts.js";
import { go, to } from "../lib/router.js";
import { editable } from "../lib/text.js";

/** HCL is converted once the user has not typed for this long. */
const PAUSE_MS = 300;

/** @param {string} text */
const isJson = (text) => text.trimStart().startsWith("{");

/** @param {string} text @returns {Promise<string>} */
const asJson = async (text) => (isJson(text) ? text : (await call(path("config-parse"), { method: "POST", body: text, as: "text" })).data);

class ConfigEntry extends Form {
  /** The HCL in the editor, and what the agent has said about it. */
  preview = { text: "", json: "", error: "" };

  get kind() {
    return this.place.parts[0] ?? "";
  }

  get heading() {
    return this.place.parts[1] ?? "";
  }

  get above() {
    return html`<a href=${to("config")}>Config entries</a> / <a href="${to("config")}?filter=${encodeURIComponent(this.kind)}">${this.kind}</a>`;
  }

  /** @returns {string} */
  get json() {
    const empty = { Kind: this.kind, Name: this.kind === "mesh" ? undefined : this.heading };
    return this.draft.changes["json"] ?? editable(this.draft.base || JSON.stringify(empty));
  }

  start() {
    this.follow(path("config", this.kind, this.heading));
  }

  /** The index for a check-and-set. Entries are written in the primary datacenter, where they have other indexes. */
  async index() {
    const seen = editable(this.draft.base);
    const { data } = await find(path("config", this.kind, this.heading), { params: { dc: primaryDatacenter }, as: "text" });
    if (editable(data ?? "") !== seen) throw new Error(`Nothing is changed: ${primaryDatacenter} has another version of this entry.`);
    return data ? Number(JSON.parse(data).ModifyIndex) : 0;
  }

  save() {
    return this.submit("The entry is saved.", async () => {
      const body = await asJson(this.json);
      const { Kind, Name = "mesh" } = JSON.parse(body);
      if (Kind !== this.kind || Name !== this.heading) throw new Error("Not saved: Kind and Name must stay as they are.");
      const { data } = await call(path("config"), { method: "PUT", params: { cas: await this.index() }, body });
      if (data !== true) throw new Error("Not saved: the entry has just changed.");
    });
  }

  async discard() {
    const body = html`<p>Config entries are the same in all datacenters.</p>`;
    const question = { title: `Delete ${this.kind} ${this.heading}?`, body, action: "Delete", isDangerous: true, done: "The entry is deleted." };
    const isDone = await confirmed(question, async () => {
      const { data } = await call(path("config", this.kind, this.heading), { method: "DELETE", params: { cas: await this.index() } });
      if (data !== true) throw new Error("Not deleted: the entry has just changed.");
    });
    if (!isDone) return;
    this.discardDraft();
    go(to("config"), { replace: true });
  }

  /** @param {string} text */
  async convert(text) {
    const preview = (this.preview = { text, json: "", error: "" });
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    if (this.preview !== preview) return;
    try {
      preview.json = editable(await asJson(text));
    } catch (error) {
      preview.error = error instanceof Error ? error.message : String(error);
    }
    this.update();
  }

  /** What saving would change. */
  changes() {
    const [text, stored] = [this.json, editable(this.draft.base)];
    if (isJson(text) || !text.trim()) return this.changesOf("json", stored);
    if (text !== this.preview.text) void this.convert(text);
    const { json, error } = this.preview;
    if (error) return html`<p class="note warning" role="status"><span>${error}</span></p>`;
    return json ? diff("Your changes, as JSON", stored, json) : null;
  }

  content() {
    const remove = this.isMissing ? null : html`<button type="button" class="danger" @click=${() => this.discard()}>Delete…</button>`;
    const note = this.isMissing ? html`<p class="note">This entry does not exist yet. Saving creates it.</p>` : null;
    return html`${header(this.heading, remove, this.above)}
    ${this.form([note, this.area("json", "Definition in JSON or HCL", { start: this.json }), this.changes()], () => this.save())}`;
  }
}

customElements.define("config-entry-view", ConfigEntry);
