/** The timeline of a service and its sidecars: what has happened to each instance, when and why. */

import { path } from "../lib/api.js";
import { chart } from "../lib/chart.js";
import { counted } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, choice, table, when } from "../lib/parts.js";
import { remember } from "../lib/router.js";
import { View, forbidden, nothing, partial, partly } from "../lib/view.js";
import { serviceHeader, toServices } from "./service_tabs.js";

/**
 * @typedef {{ Time: string, FirstTime?: string, Index: number, Node: string, ServiceID: string, Event: string, Description: string,
 *   FirstOutput?: string, Status: string | null, PreviousStatus: string | null, Check?: { CheckID: string, Status: string | null, Output: string } }} Entry
 * @typedef {{ Entries: Entry[], Points: import("../lib/chart.js").Point[], Notes: string[] }} Timeline
 */

/** Entries that are shown at first; more follow on demand. */
const SHOWN = 100;
const HOUR_MS = 3_600_000;
/** The values of `since`, with their titles. @type {[string, string][]} */
const RANGES = [["1h", "Hour"], ["24h", "Day"], ["168h", "Week"], ["", "All"]];
const ABSENT = "not registered";

/** @param {string} time */
const exactly = (time) => new Date(time).toLocaleString(undefined, { timeZoneName: "short" });

/** @param {Entry} entry */
function status({ Event, Status, PreviousStatus }) {
  if (Event === "flapping") return badge("warning", "flapping");
  return Status === PreviousStatus ? badge(Status ?? ABSENT) : html`${badge(PreviousStatus ?? ABSENT)} → ${badge(Status ?? ABSENT)}`;
}

/** @param {Entry} entry */
function why({ Event, Description, FirstTime, FirstOutput, Check }) {
  const label = FirstTime || Event === "removed" ? "Last failure: " : "";
  return html`${Description}${FirstTime ? `. It began at ${exactly(FirstTime)}` : null}
  ${FirstOutput && FirstOutput !== Check?.Output ? html`<span class="output">First failure: ${FirstOutput}</span>` : null}
  ${Check?.Output ? html`<span class="output">${label}${Check.Output}</span>` : null}`;
}

/** @param {Entry} entry */
const cells = (entry) => [
  html`${exactly(entry.Time)} <span class="quiet">${when(Date.parse(entry.Time))}</span>`,
  html`<b>${entry.ServiceID}</b> <span class="quiet">on ${entry.Node}</span>`,
  status(entry),
  why(entry),
];

class Changes extends View {
  most = SHOWN;

  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return toServices();
  }

  get range() {
    return RANGES.find(([since]) => since === this.place.query.get("since"))?.[0] ?? "";
  }

  start() {
    const params = { since: this.range || null };
    this.watch("timeline", path("service-history", this.heading), { params });
    this.watchPart("sidecars", path("service-history", `${this.heading}-sidecar-proxy`), { params });
  }

  /** @param {string} since */
  chooseRange(since) {
    this.place.query.set("since", since);
    remember("since", since);
    for (const live of [...this.lives.splice(0), ...this.parts.values()]) live.stop();
    this.start();
    this.update();
  }

  /** @param {Timeline} timeline */
  chart({ Points }) {
    const times = Points.flatMap(({ Time }) => (Time ? [Date.parse(Time)] : []));
    const last = Math.max(Date.now(), ...times);
    // The margins show the numbers before the first change and after the last.
    const span = this.range ? parseInt(this.range, 10) * HOUR_MS : last - Math.min(last, ...times) || HOUR_MS;
    return chart(Points, last - span * (this.range ? 1 : 1.03), last + span * 0.01);
  }

  content() {
    const timeline = /** @type {Timeline} */ (this.data["timeline"]);
    const sidecars = /** @type {Timeline | undefined} */ (this.data["sidecars"]);
    const entries = [...timeline.Entries, ...(sidecars?.Entries ?? [])].sort((one, other) => other.Index - one.Index);
    const hasInstances = timeline.Points.some((point) => point.Passing + point.Warning + point.Critical + point.Flapping > 0);

    const top = serviceHeader(this.heading, "changes");
    const isFiltered = this.filtered.has("timeline");
    if (isFiltered && !entries.length && !hasInstances) return html`${top} ${forbidden("node:read")}`;

    const notes = new Set([...timeline.Notes, ...(sidecars?.Entries.length ? sidecars.Notes : [])]);
    const shown = entries.slice(0, this.most);
    const key = (/** @type {Entry} */ entry) => JSON.stringify([entry.Index, entry.Node, entry.ServiceID, entry.Event]);
    return html`${top}
    <div class="bar">${choice("Time", this.range, RANGES, (since) => this.chooseRange(since))}</div>
    ${notes.size ? partial(`This timeline is partial. ${[...notes].join(" ")}`) : isFiltered ? partly("node:read") : null}
    ${hasInstances ? this.chart(timeline) : null}
    ${entries.length ? table(["When", "Instance", "Status", "Why"], shown, key, cells, "wrapped") : nothing({ what: "recorded changes in this time" })}
    ${entries.length > shown.length
      ? html`<p class="center">
          <button type="button" @click=${() => ((this.most *= 4), this.update())}>Show more of ${counted(entries.length, "change")}</button>
        </p>`
      : null}`;
  }
}

customElements.define("changes-view", Changes);
