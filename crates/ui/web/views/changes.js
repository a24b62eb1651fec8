/** The recent changes of status of a service's instances and their sidecars. */

import { path } from "../lib/api.js";
import { html } from "../lib/lit.js";
import { badge, table, worst } from "../lib/parts.js";
import { longestReplay, replay } from "../lib/replay.js";
import { date, timeOf } from "../lib/times.js";
import { View, forbidden, nothing, partly } from "../lib/view.js";
import { serviceHeader, toServices } from "./service_tabs.js";

/** @typedef {{ index: number, node: string, id: string, from: string, to: string, reasons: string[] }} Row `from` is empty if it is unknown */

const ROWS_MAX = 100;
const OUTPUT_MAX = 200;
/** A busy service is read no more often. */
const PAUSE_MS = 1000;
const RETRY_MS = 10_000;
const ABSENT = "not registered";

/** @param {import("./checks.js").Check} check */
function reason({ Name, CheckID, ServiceID, Output, Notes }) {
  const detail = (Output || Notes).trim().split("\n", 1)[0]?.slice(0, OUTPUT_MAX);
  return `${Name || CheckID}${ServiceID ? "" : " (node check)"}${detail ? `: ${detail}` : ""}`;
}

/** @param {Row} row */
const cells = ({ index, node, id, from, to, reasons }) => [
  timeOf(index) ?? `index ${index}`,
  html`<b>${id}</b> <span class="quiet">on ${node}</span>`,
  html`${from ? badge(from) : html`<span class="quiet">unknown</span>`} → ${badge(to)}`,
  reasons.length ? reasons.join("; ") : null,
];

class Changes extends View {
  /** Newest first; `null` before the first answer. @type {Row[] | null} */
  rows = null;
  /** The last known status of each instance. @type {Map<string, string>} */
  statuses = new Map();
  position = "";
  /** The changes after this index are known. */
  since = 0;
  failure = "";
  isReading = false;
  isBehind = false;
  left = new AbortController();

  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return toServices();
  }

  get services() {
    return [this.heading, `${this.heading}-sidecar-proxy`];
  }

  /** These queries say when there is more to read. */
  start() {
    const [own = "", sidecar = ""] = this.services;
    this.watch("instances", path("health", "service", own));
    this.watchPart("sidecars", path("health", "service", sidecar));
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.left.abort();
  }

  loaded() {
    this.isBehind = true;
    if (!this.isReading) void this.catchUp();
  }

  async catchUp() {
    this.isReading = true;
    while (this.isBehind && this.isConnected) {
      this.isBehind = false;
      try {
        await this.read();
        this.failure = "";
      } catch (error) {
        [this.failure, this.isBehind] = [error instanceof Error ? error.message : String(error), true];
      }
      this.update();
      await new Promise((resolve) => setTimeout(resolve, this.failure ? RETRY_MS : PAUSE_MS));
    }
    this.isReading = false;
  }

  async read() {
    const { signal } = this.left;
    let found = this.position ? await replay(this.services, this.position, signal) : null;
    if (!found?.changes) {
      const longest = await longestReplay(this.services, this.lives[0]?.index ?? 0, signal);
      if (!longest.changes) throw new Error("The servers' history changes too fast.");
      [found, this.since, this.rows] = [longest, longest.after, []];
      this.statuses.clear();
    }
    this.position = found.position;
    const added = (found.changes ?? []).flatMap((change) => this.rowsOf(change));
    this.rows = [...added.reverse(), ...(this.rows ?? [])].slice(0, ROWS_MAX);
    void date([this.since, ...this.rows.map(({ index }) => index)], () => this.update());
  }

  /** No row if the status has stayed the same. @param {import("../lib/replay.js").Change} change @returns {Row[]} */
  rowsOf({ Index, Node, ID, Record }) {
    const key = JSON.stringify([Node, ID]).toLowerCase();
    const from = this.statuses.get(key) ?? (Record?.Service.CreateIndex === Index ? ABSENT : "");
    const to = Record ? worst(Record.Checks) : ABSENT;
    if (Record) this.statuses.set(key, to);
    else this.statuses.delete(key);
    // Most changes of a passing instance are new output of its checks.
    if (to === (from || "passing")) return [];
    const reasons = (Record?.Checks ?? []).filter(({ Status }) => Status !== "passing").map(reason);
    return [{ index: Index, node: Node, id: ID, from, to, reasons }];
  }

  content() {
    const { rows, failure } = this;
    const hasNone = rows ? rows.length === 0 : failure !== "";
    if (hasNone && this.filtered.has("instances") && !this.data["instances"]?.length) {
      return html`${serviceHeader(this.heading, "changes")} ${forbidden(`node:read and service:read on ${this.heading}`)}`;
    }
    const top = html`${serviceHeader(this.heading, "changes")}
    ${this.filtered.has("instances") ? partly("service:read", "node:read") : null}
    ${failure ? html`<p class="note warning" role="status"><span>The newest changes can't be shown: ${failure}</span></p>` : null}`;
    if (!rows) return top;
    const start = this.since > 1 ? html`The list starts ${timeOf(this.since) ?? `after index ${this.since}`}.` : null;
    return html`${top}
    ${rows.length
      ? table(["When", "Instance", "Status", "Why"], rows, (row) => JSON.stringify([row.index, row.node, row.id, row.to]), cells, "wrapped")
      : nothing({ what: "recent changes of status" })}
    <p class="quiet">
      ${rows.length === ROWS_MAX ? `These are the newest ${ROWS_MAX} changes.` : start}
      ${start ? "Servers keep only recent changes, and a token sees none from before its own last change. So an instance's first recovery may be missing." : null}
    </p>`;
  }
}

customElements.define("changes-view", Changes);
