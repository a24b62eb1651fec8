/** The tree of keys: one folder at a time, and a search below it. */

import { call, find, isPlain, path } from "../lib/api.js";
import { ask, attempt, confirmed, report } from "../lib/ask.js";
import { counted } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header, icon, search } from "../lib/parts.js";
import { readToShow } from "../lib/probe.js";
import { go, remember, to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { View, nothing, partly, problem } from "../lib/view.js";
import { exportFolder, importFolder, moveFolder } from "./folders.js";
import { isKept, toHistory } from "./retentions.js";

/** The page size; a folder may contain far more keys. */
const PAGE = 2000;
const MATCHES_MAX = 200;
/** The search begins when the user has stopped typing for this long. */
const TYPING_MS = 250;

/** The key or folder that an address names. @param {import("../lib/router.js").Place} place */
export const keyOf = (place) => place.query.get("key") ?? place.parts.join("/");

/** The address of a key or folder, with its name in the query. @param {string} key */
export const exactly = (key) => `${to("kv")}?key=${encodeURIComponent(key)}`;

export const LEADING_SLASH = "A new key must not begin with a slash: programs would not find it.";

/**
 * The address of a key, or of a folder if it ends in a slash. Consul's UI gives "edit" and "create" a meaning of their own.
 * @param {string} key
 */
export const toKey = (key) => (isPlain(key) && !/(\/edit|(^|\/)create)$/.test(key) ? to("kv", ...key.split("/")) : exactly(key));

/** The folders above a key, as links. @param {string} key */
export function trail(key) {
  const parts = key.split("/").slice(0, key.endsWith("/") ? -2 : -1);
  return html`<a href=${toKey("")}>Keys</a>${parts.map(
    (part, at) => html` / <a href=${toKey(parts.slice(0, at + 1).join("/") + "/")}>${part || "(empty)"}</a>`,
  )}`;
}

/**
 * @typedef {{ Key: string, In: "key" | "value", Line?: string }} Match
 * @typedef {{ Matches: Match[], next: string }} Found `next` is where the search goes on, if it has ended early
 */

class Keys extends View {
  constructor() {
    super();
    this.limit = PAGE;
    this.text = "";
    /** @type {Found | null} */
    this.found = null;
    /** @type {import("../lib/api.js").ApiError | null} */
    this.failure = null;
  }

  get folder() {
    return keyOf(this.place);
  }

  get heading() {
    return this.folder || "Keys";
  }

  get above() {
    return this.folder ? trail(this.folder) : null;
  }

  start() {
    this.text = this.place.query.get("filter") ?? "";
    this.list();
    // Older servers have no history.
    void this.load("retentions", path("kv-retention", "")).catch(() => {});
    if (this.text) void this.search();
    if (this.place.query.has("new")) void this.create();
  }

  /** @param {boolean} keepsOriginals */
  async move(keepsOriginals) {
    const target = await moveFolder(this.folder, keepsOriginals);
    if (target) go(toKey(target));
  }

  list() {
    this.watch("keys", path("kv", this.folder), {
      params: { keys: true, separator: "/", limit: this.limit + 1 },
      optional: true,
    });
  }

  more() {
    this.limit *= 5;
    this.lives.pop()?.stop();
    this.list();
  }

  /** @param {string} text */
  typed(text) {
    this.text = text;
    remember("filter", text);
    clearTimeout(this.timer);
    this.timer = setTimeout(() => void this.search(), TYPING_MS);
  }

  /** @param {string} [after] resumes after this key, which is escaped already */
  async search(after = "") {
    const text = this.text;
    this.failure = null;
    if (!text) {
      this.found = null;
      this.update();
      return;
    }
    try {
      const address = path("kv", this.folder) + (after ? `?after=${after}` : "");
      const { data, headers } = await readToShow(address, { params: { search: text, limit: MATCHES_MAX } });
      if (text !== this.text) return;
      const before = after ? (this.found?.Matches ?? []) : [];
      this.found = { Matches: [...before, ...data.Matches], next: headers.get("X-Curule-Next") ?? "" };
    } catch (error) {
      this.failure = /** @type {import("../lib/api.js").ApiError} */ (error);
    }
    this.update();
  }

  async create() {
    const form = await ask({
      title: "New key",
      body: html`<label>Name <input name="key" required autocomplete="off" .value=${this.folder} autofocus /></label>
        <p class="quiet">A name that ends in a slash makes a folder.</p>`,
      action: "Continue",
    });
    const key = String(form?.get("key") ?? "");
    if (!key) return;
    if (key.startsWith("/")) {
      report(LEADING_SLASH, true);
      return;
    }
    const address = toKey(key);
    if (key.endsWith("/")) {
      // With this index, a folder that exists stays as it is.
      if (await attempt(`${key} is there.`, () => call(path("kv", key), { method: "PUT", params: { cas: 0 }, body: "" }))) go(address);
    } else if (await find(path("kv", key)).then(({ data }) => data, () => null)) {
      report("This key exists already.", true);
      go(address);
    } else {
      go(`${address}${address.includes("?") ? "&" : "?"}edit=1`);
    }
  }

  async discard() {
    const done = await confirmed(
      {
        title: `Delete everything below ${this.folder}?`,
        body: isKept(this.data["retentions"], this.folder)
          ? html`<p>The folder's history can restore the keys, within its limits.</p>`
          : html`<p>This can't be undone. Consider saving a snapshot first.</p>`,
        action: "Delete",
        isDangerous: true,
        done: `${this.folder} is deleted.`,
      },
      () => call(path("kv", this.folder), { method: "DELETE", params: { recurse: true } }),
    );
    if (done) go(toKey(this.folder.split("/").slice(0, -2).concat("").join("/")), { replace: true });
  }

  content() {
    const all = /** @type {string[]} */ (this.data["keys"] ?? []).filter((key) => key !== this.folder);
    const isCut = all.length > this.limit;
    const shown = all.slice(0, this.limit);
    const folders = shown.filter((key) => key.endsWith("/"));
    const name = this.folder.split("/").at(-2) ?? "Keys";
    const actions = html`${this.folder
        ? html`<button type="button" class="danger" @click=${() => this.discard()}>Delete folder…</button>
            <button type="button" @click=${() => this.move(false)}>Rename…</button>
            <button type="button" @click=${() => this.move(true)}>Copy…</button>`
        : null}
      <button type="button" @click=${() => exportFolder(this.folder)}>Export</button>
      <button type="button" @click=${() => importFolder()}>Import…</button>
      ${isKept(this.data["retentions"], this.folder) ? html`<a class="button" href=${toHistory("prefix", this.folder)}>History</a>` : null}
      <button type="button" class="main" @click=${() => this.create()}>New key…</button>`;
    const bar = html`<div class="bar">
      ${search(this.text, (text) => this.typed(text), "Search in keys and values below this folder")}
      ${this.found ? html`<span class="quiet">${counted(this.found.Matches.length, "match", "matches")}${this.found.next ? " so far" : ""}</span>` : null}
    </div>`;
    if (this.failure) return html`${header(name, actions, this.above)} ${bar} ${problem(this.failure)}`;
    if (this.found) return html`${header(name, actions, this.above)} ${bar} ${this.listed(this.found)}`;
    if (!all.length) {
      return html`${header(name, actions, this.above)}
      ${nothing({
        what: "keys here",
        permission: this.folder ? `key:read on ${this.folder}` : "key:read",
        isFiltered: this.filtered.has("keys"),
        hint: "Keys hold configuration, feature switches and locks.",
      })}`;
    }
    return html`
      ${header(name, actions, this.above)} ${bar} ${this.filtered.has("keys") ? partly("key:read") : null}
      ${rows([...folders, ...shown.filter((key) => !key.endsWith("/"))], (key) => key, (key) => this.row(key), "Keys")}
      ${isCut
        ? html`<p class="center">
            ${counted(shown.length, "name")} are shown, and there are more.
            <button type="button" @click=${() => this.more()}>Show more</button>
          </p>`
        : null}
    `;
  }

  /** @param {Found} found */
  listed({ Matches, next }) {
    const on = next
      ? html`<p class="center"><button type="button" @click=${() => this.search(next)}>Search further</button></p>`
      : null;
    if (!Matches.length) return on ?? nothing({ what: "keys or values", isSearch: true });
    const row = (/** @type {Match} */ { Key, Line }) =>
      html`${icon("file")} <span class="main"><a class="name" href=${toKey(Key)}>${Key}</a></span>
        <code class="quiet cut">${Line}</code>`;
    return html`${rows(Matches, (match) => match.Key, row, "Matches", "matches")} ${on}`;
  }

  /** @param {string} key */
  row(key) {
    const name = key.slice(this.folder.length);
    return html`${icon(key.endsWith("/") ? "folder" : "file")} <span class="main"><a class="name" href=${toKey(key)}>${name}</a></span>`;
  }
}

customElements.define("keys-view", Keys);
