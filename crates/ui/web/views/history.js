/** The versions of a key, or the changes below a prefix. A rollback shows what it would do before it does it. */

import { call, path } from "../lib/api.js";
import { confirmed, report, reportFailure } from "../lib/ask.js";
import { Authors } from "../lib/authors.js";
import { diff } from "../lib/diff.js";
import { counted, fromBase64, size, textOf } from "../lib/format.js";
import { html, repeat } from "../lib/lit.js";
import { header, table, when } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, nothing } from "../lib/view.js";
import { toKey } from "./keys.js";
import { toHistory } from "./retentions.js";

/**
 * @typedef {{ Index: number, Time: string | null, AccessorID: string, Subject?: string, Cause: string }} Change
 * @typedef {Change & { Deleted: boolean, Value: string | null }} Version
 * @typedef {Change & { Set: number, Deleted: number, Keys: string[], Partial?: boolean }} Row
 */

const PAGE = 100;
/** A confirmation names this many keys of each kind. */
const NAMED_MAX = 10;
const CHARACTERS_MAX = 20_000;
/** @type {Record<string, string>} */
const CAUSES = { rollback: "in a rollback", expiry: "by its TTL", session: "by the end of a session" };

class KeyHistory extends View {
  authors = new Authors();

  get isPrefix() {
    return this.place.query.has("prefix");
  }

  get key() {
    return this.place.query.get(this.isPrefix ? "prefix" : "key") ?? "";
  }

  get heading() {
    return `History of ${this.key || "all keys"}`;
  }

  get above() {
    return html`<a href=${to("history")}>Key history</a>`;
  }

  start() {
    const params = this.isPrefix ? { recurse: true, limit: PAGE, before: this.place.query.get("before") } : {};
    this.watch("changes", path("kv-history", this.key), { params });
  }

  loaded() {
    void this.authors.read(this.data["changes"].map((/** @type {Change} */ change) => change.AccessorID), () => this.update());
  }

  /** Returns to what was there at an index. @param {number} index */
  async rollBack(index) {
    const [address, params] = [path("kv-rollback", this.key), { to: index, recurse: this.isPrefix }];
    let newest, plan;
    try {
      // The newest change is read first. If another follows it, the confirmed rollback does nothing.
      newest = (await call(path("kv-history", this.key), { params: { recurse: this.isPrefix, limit: 1 } })).data[0]?.Index;
      plan = (await call(address, { method: "PUT", params: { ...params, "dry-run": true } })).data;
    } catch (error) {
      reportFailure(error);
      return;
    }
    if (!plan.Set.length && !plan.Deleted.length) {
      report(plan.Locks?.length ? "Only locks differ from that state, and a rollback leaves them alone." : "Nothing differs from that state.");
      return;
    }
    await confirmed(
      {
        title: `Roll back ${this.key || "all keys"}?`,
        body: html`${named("Restores", plan.Set)} ${named("Deletes", plan.Deleted)} ${named("Leaves the locks of", plan.Locks ?? [])}`,
        action: "Roll back",
        isDangerous: true,
        done: "The rollback is done.",
      },
      async () => {
        const { data } = await call(address, { method: "PUT", params: { ...params, cas: newest } });
        if (!data.Applied) throw new Error("Not rolled back: a key has just changed. Look at the history again.");
      },
    );
  }

  async purge() {
    await confirmed(
      {
        title: `Purge the old values of ${this.key || "all keys"}?`,
        body: html`<p>They can no longer be read or restored. The current values stay, and backups keep what they have.</p>`,
        action: "Purge",
        isDangerous: true,
        done: "The old values are purged.",
      },
      () => call(path("kv-history", this.key), { method: "DELETE", params: { recurse: this.isPrefix } }),
    );
  }

  content() {
    const changes = this.data["changes"];
    const folder = this.key.slice(0, this.key.lastIndexOf("/") + 1);
    const actions = html`<button type="button" class="danger" @click=${() => this.purge()}>Purge…</button>
      <a class="button" href=${toKey(this.isPrefix ? folder : this.key)}>${this.isPrefix ? "Show the keys" : "Show the key"}</a>`;
    const list = () => (this.isPrefix ? this.timeline(changes) : this.versions(changes));
    return html`${header(this.heading, actions, this.above)}
    ${changes.length ? list() : nothing({ what: "changes", permission: `key:read on ${this.key}`, isFiltered: this.filtered.has("changes"), hint: "Changes appear here as they happen." })}`;
  }

  /** @param {Row[]} rows */
  timeline(rows) {
    const cells = (/** @type {Row} */ row) => [
      row.Index,
      time(row),
      author(row, this.authors),
      (row.Partial ? "at least " : "") + [row.Set ? `${row.Set} set` : "", row.Deleted ? `${row.Deleted} deleted` : ""].filter(Boolean).join(", "),
      html`${row.Keys.map((key, at) => html`${at ? ", " : ""}<a href=${toHistory("key", key)}>${key}</a>`)}${row.Set + row.Deleted > row.Keys.length ? " …" : ""}`,
      html`<button type="button" aria-label="Return to before ${row.Index}" @click=${() => this.rollBack(row.Index - 1)}>Return to before…</button>`,
    ];
    const older = `${toHistory("prefix", this.key)}&before=${rows.at(-1)?.Index}`;
    return html`${table(["Index", "When", "Who", "Change", "Keys", "Rollback"], rows, (row) => row.Index, cells, "wrapped")}
    ${rows.length === PAGE ? html`<p class="center"><a href=${older}>Older changes</a></p>` : null}`;
  }

  /** @param {Version[]} versions */
  versions(versions) {
    const section = (/** @type {Version} */ version, /** @type {number} */ at) => html`<section class="padded">
      <div class="bar">
        <h2>Index ${version.Index}</h2>
        <span class="quiet">${version.Deleted ? "deleted" : "set"} ${time(version)} ${author(version, this.authors)}</span>
        ${at === 0
          ? html`<span class="tag">current</span>`
          : html`<button type="button" aria-label="Restore ${version.Index}" @click=${() => this.rollBack(version.Index)}>Restore…</button>`}
      </div>
      ${version.Deleted ? null : [changesSince(versions[at + 1], version), value(version)]}
    </section>`;
    return html`<div class="panel">${repeat(versions, (version) => version.Index, section)}</div>`;
  }
}

/** A version from before the history began has no time. @param {Change} change */
const time = ({ Time }) => (Time && Date.parse(Time) > 0 ? when(Date.parse(Time)) : null);

/** @param {Change} change @param {Authors} authors */
const author = ({ AccessorID, Subject, Cause }, authors) =>
  html`${CAUSES[Cause] ?? ""} ${AccessorID ? html`by ${Subject ? `${Subject} with ` : ""}token ${authors.name(AccessorID)}` : null}`;

/** Only texts of several lines need it. @param {Version | undefined} earlier @param {Version} version */
function changesSince(earlier, version) {
  const [before, after] = [earlier, version].map((one) => textOf(fromBase64(one?.Value)));
  return earlier && before && after?.includes("\n") ? diff(`Changes since index ${earlier.Index}`, before, after) : null;
}

/** @param {Version} version */
function value({ Index, Value }) {
  const bytes = fromBase64(Value);
  const text = textOf(bytes);
  if (!text) return html`<p class="quiet">${text === null ? `Binary, ${size(bytes.length)}.` : "The value is empty."}</p>`;
  const shown = text.length > CHARACTERS_MAX ? `${text.slice(0, CHARACTERS_MAX)}…` : text;
  return html`<pre tabindex="0" aria-label="Value at ${Index}">${shown}</pre>`;
}

/** @param {string} verb @param {string[]} keys */
const named = (verb, keys) =>
  keys.length
    ? html`<p>${verb} ${counted(keys.length, "key")}: <code>${keys.slice(0, NAMED_MAX).join(", ")}</code>${keys.length > NAMED_MAX ? " …" : ""}</p>`
    : null;

customElements.define("history-view", KeyHistory);
