/** Saves the state of the datacenter to a file, restores it, and shows the scheduled backups. */

import { call, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { size } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, download, header, table, when } from "../lib/parts.js";
import { View } from "../lib/view.js";

/** @typedef {{ Target: string, Interval: string, Last: { Time: string, Bytes: number } | null, LastError: string }} Destination */

const EVERY_MS = 10_000;

class Snapshots extends View {
  get heading() {
    return "Snapshots";
  }

  start() {
    this.watchPart("backups", path("operator", "backups"), { everyMs: EVERY_MS });
  }

  async take() {
    await attempt("The snapshot is saved.", async () => {
      const { data } = await call(path("snapshot"), { as: "blob" });
      const time = new Date().toISOString().slice(0, 19).replaceAll(":", "-");
      download(data, `${this.place.datacenter}-${time}.snap`);
    });
  }

  /** @param {SubmitEvent} event */
  async restore(event) {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const file = /** @type {File} */ (new FormData(form).get("archive"));
    const done = await confirmed(
      {
        title: `Replace everything with ${file.name}?`,
        body: html`<p>
          Services, keys, sessions and ACLs become what they were when this archive (${size(file.size)}) was saved. Save the
          present state first if you may need it.
        </p>`,
        action: "Restore",
        isDangerous: true,
        done: "The snapshot is restored.",
      },
      () => call(path("snapshot"), { method: "PUT", body: file, as: "text" }),
    );
    if (done) form.reset();
  }

  content() {
    return html`
      ${header("Snapshots")}
      <div class="panel form">
        <section class="padded">
          <h2>Save</h2>
          <p class="quiet">One file holds all services, keys, sessions, queries and ACLs. It contains secrets: keep it safe.</p>
          <button type="button" class="main" @click=${() => this.take()}>Save a snapshot</button>
        </section>
        <section class="padded">
          <h2>Restore</h2>
          <p class="quiet">Replaces the state of the datacenter with that of a file.</p>
          <form class="actions" @submit=${(/** @type {SubmitEvent} */ event) => this.restore(event)}>
            <input type="file" name="archive" aria-label="File to restore" required />
            <button type="submit" class="danger">Restore…</button>
          </form>
        </section>
      </div>
      <h2>Scheduled backups</h2>
      ${this.shownPart("backups", backups)}
    `;
  }
}

/** @param {Destination[]} destinations */
function backups(destinations) {
  if (!destinations.length) {
    return html`<p class="quiet">The leader has no <code>backups</code> setting. A separate snapshot agent appears among the services.</p>`;
  }
  const cells = (/** @type {Destination} */ { Target, Interval, Last, LastError }) => [
    html`<code>${Target}</code>`,
    Interval,
    Last ? html`${when(Date.parse(Last.Time))}, ${size(Last.Bytes)}` : "none",
    LastError ? badge("critical", LastError) : Last ? badge("passing", "good") : badge("unknown", "waiting"),
  ];
  return table(["Destination", "Every", "Last backup", "State"], destinations, (one) => one.Target, cells);
}

customElements.define("snapshots-view", Snapshots);
