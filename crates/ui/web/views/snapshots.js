/** Saves the state of the datacenter to a file, restores it, and shows the scheduled backups. */

import { call, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { size } from "../lib/format.js";
import { html } from "../lib/html.js";
import { badge, header, table, when } from "../lib/parts.js";
import { Live } from "../lib/live.js";
import { View } from "../lib/view.js";
import { save } from "./key.js";

/** @typedef {{ Target: string, Interval: string, Last: { Time: string, Bytes: number } | null, LastError: string }} Destination */

const EVERY_MS = 10_000;

class Snapshots extends View {
  get heading() {
    return "Snapshots";
  }

  /** The page also works if the backups can't be read, so they are not among its `lives`. */
  start() {
    const show = (/** @type {{ data: Destination[] }} */ { data }) => {
      this.data["backups"] = data;
      this.update();
    };
    this.backups = new Live(path("operator", "backups"), show, { everyMs: EVERY_MS, onState: () => this.update() });
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.backups?.stop();
  }

  scheduled() {
    const destinations = /** @type {Destination[] | undefined} */ (this.data["backups"]);
    if (this.backups?.error) return html`<p class="quiet">They can't be shown: ${this.backups.error.message}</p>`;
    if (!destinations) return null;
    if (!destinations.length) {
      return html`<p class="quiet">The leader has no <code>backups</code> setting. A separate snapshot agent appears among the services.</p>`;
    }
    const cells = (/** @type {Destination} */ { Target, Interval, Last, LastError }) => [
      html`<code>${Target}</code>`,
      Interval,
      Last ? html`${when(Date.parse(Last.Time))}, ${size(Last.Bytes)}` : "none",
      LastError ? badge("critical", LastError) : Last ? badge("passing", "good") : badge("unknown", "waiting"),
    ];
    return table(["Destination", "Every", "Last backup", "State"], destinations.map(cells));
  }

  async take() {
    await attempt("The snapshot is saved.", async () => {
      const { data } = await call(path("snapshot"), { as: "blob" });
      const time = new Date().toISOString().slice(0, 19).replaceAll(":", "-");
      save(data, `${this.place.datacenter}-${time}.snap`);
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
      ${this.scheduled()}
    `;
  }
}

customElements.define("snapshots-view", Snapshots);
