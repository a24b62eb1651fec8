/** All services with their health; those that need attention come first. */

import { path } from "../lib/api.js";
import { Filtered } from "../lib/filtered.js";
import { number } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header, health, mark, table, tags, urgency, when } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing, partial, partly } from "../lib/view.js";

/**
 * @typedef {{ Name: string, Kind: string, Tags: string[], Meta: Record<string, string[]>, Instances: number,
 *   Passing: number, Warning: number, Critical: number, Maintenance: number, Peer?: string, hasSidecar?: boolean }} Summary
 * @typedef {{ Name: string, Last: import("./changes.js").Entry }} Vanished
 */

/** An instance is hidden if its service or its node is. */
/** A browser opens few connections, so the services of peers are polled. */
const PEERS_EVERY_MS = 10_000;
const SIDECAR = "-sidecar-proxy";
const VANISHED_MAX = 50;

/** @param {Summary} service */
export const status = (service) =>
  service.Critical ? "critical" : service.Warning ? "warning" : service.Maintenance ? "maintenance" : "passing";

/** Whether clients get no instance, and not because of maintenance alone. @param {Summary} service */
const isDown = (service) => service.Critical > 0 && service.Passing + service.Warning === 0;

/** @param {Summary} one @param {Summary} other */
const byUrgency = (one, other) => Number(isDown(other)) - Number(isDown(one)) || urgency(status(one), status(other));

/** @param {Summary} service */
const texts = ({ Name, Tags, Meta, Peer }) => [
  Name,
  Peer,
  ...Tags,
  ...Object.entries(Meta).flatMap(([name, values]) => values.map((value) => `${name}=${value}`)),
];

/** The health of a service includes that of its sidecar, so the sidecar needs no row. @param {Summary[]} services */
function withoutSidecars(services) {
  const sidecars = new Set(services.filter(({ Kind }) => Kind === "connect-proxy").map(({ Name }) => Name));
  const owners = new Set(services.filter(({ Name }) => sidecars.has(Name + SIDECAR)).map(({ Name }) => Name + SIDECAR));
  return services.filter(({ Name }) => !owners.has(Name)).map((service) => ({ ...service, hasSidecar: owners.has(service.Name + SIDECAR) }));
}

class Services extends Filtered {
  /** @type {Summary[]} */
  all = [];

  get heading() {
    return "Services";
  }

  start() {
    this.watch("services", path("health", "summary", "services"));
    this.watchPart("vanished", path("service-history", ""));
    this.watchPart("peers", path("peerings"), { everyMs: PEERS_EVERY_MS });
  }

  loaded() {
    const peers = /** @type {{ Name: string }[]} */ (this.data["peers"] ?? []).map(({ Name }) => Name);
    for (const peer of peers.filter((peer) => !this.parts.has(`of ${peer}`))) {
      this.watchPart(`of ${peer}`, path("health", "summary", "services"), { params: { peer }, everyMs: PEERS_EVERY_MS });
    }
    const imported = peers.flatMap((Peer) => withoutSidecars(this.data[`of ${Peer}`] ?? []).map((service) => ({ ...service, Peer })));
    // Names are in order already, and stay so within a status.
    this.all = [...withoutSidecars(this.data["services"] ?? []), ...imported].sort(byUrgency);
  }

  content() {
    const { all } = this;
    const found = this.matching(all, texts, status);
    return html`
      ${header("Services")} ${all.length || this.data["vanished"]?.length ? this.bar("Name, tag or metadata (key=value)", all.map(status)) : null}
      ${this.filtered.has("services") && all.length ? partly("service:read", "node:read") : null}
      ${found.length
        ? rows(found, (service) => JSON.stringify([service.Peer, service.Name]), row, "Services", "services", ["", "Service", "Tags", "Instances", "Health"])
        : nothing({
            what: "services",
            permission: "service:read and node:read",
            isFiltered: this.filtered.has("services"),
            isSearch: this.isNarrowed && all.length > 0,
            hint: "Services appear here as soon as an agent registers them.",
          })}
      ${this.vanished()}
    `;
  }

  vanished() {
    const all = /** @type {Vanished[]} */ (this.data["vanished"] ?? []);
    const found = this.matching(all, ({ Name }) => [Name], () => "removed");
    const notes = this.headers["vanished"]?.get("X-Curule-Partial");
    if (!found.length && !notes) return null;

    const newest = found.toSorted((one, other) => other.Last.Index - one.Last.Index).slice(0, VANISHED_MAX);
    const cells = (/** @type {Vanished} */ { Name, Last }) => [
      html`<a class="name" href=${to("services", Name, "changes")}>${Name}</a>`,
      when(Date.parse(Last.Time)),
      Last.Description,
    ];
    return html`<section aria-label="Vanished services">
      <h2>Vanished within a week</h2>
      ${notes ? partial(`This list is partial. ${notes}`) : null}
      ${found.length ? table(["Service", "When", "Why"], newest, ({ Name }) => Name, cells, "wrapped") : null}
      ${found.length > newest.length ? html`<p class="quiet">These are the latest ${VANISHED_MAX} of ${number(found.length)}. The search finds the others.</p>` : null}
    </section>`;
  }
}

/** @param {Summary} service */
const row = (service) => html`
  ${mark(status(service))}
  <span class="main">
    <a class="name" href=${to("services", service.Name) + (service.Peer ? `?peer=${encodeURIComponent(service.Peer)}` : "")}>${service.Name}</a>
    ${service.Peer ? html`<span class="kind">from peer ${service.Peer}</span>` : null}
    ${service.hasSidecar ? html`<span class="kind">with sidecar</span>` : null}
    ${service.Kind ? html`<span class="kind">${service.Kind}</span>` : null}
    ${isDown(service) ? html`<span class="kind critical">no healthy instance</span>` : null}
  </span>
  ${tags(service.Tags, 5)}
  <span class="number">${number(service.Instances)}</span>
  ${health({ passing: service.Passing, warning: service.Warning, critical: service.Critical, maintenance: service.Maintenance })}
`;

customElements.define("services-view", Services);
