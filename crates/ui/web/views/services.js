/** All services with their health; those that need attention come first. */

import { path } from "../lib/api.js";
import { Filtered } from "../lib/filtered.js";
import { number } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header, health, mark, tags, urgency } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing, partly } from "../lib/view.js";

/**
 * @typedef {{ Name: string, Kind: string, Tags: string[], Meta: Record<string, string[]>, Instances: number,
 *   Passing: number, Warning: number, Critical: number, Maintenance: number, Peer?: string, hasSidecar?: boolean }} Summary
 */

/** An instance is hidden if its service or its node is. */
/** A browser opens few connections, so the services of peers are polled. */
const PEERS_EVERY_MS = 10_000;
const SIDECAR = "-sidecar-proxy";

/** @param {Summary} service */
export const status = (service) =>
  service.Critical ? "critical" : service.Warning ? "warning" : service.Maintenance ? "maintenance" : "passing";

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
    this.watchPart("peers", path("peerings"), { everyMs: PEERS_EVERY_MS });
  }

  loaded() {
    const peers = /** @type {{ Name: string }[]} */ (this.data["peers"] ?? []).map(({ Name }) => Name);
    for (const peer of peers.filter((peer) => !this.parts.has(`of ${peer}`))) {
      this.watchPart(`of ${peer}`, path("health", "summary", "services"), { params: { peer }, everyMs: PEERS_EVERY_MS });
    }
    const imported = peers.flatMap((Peer) => withoutSidecars(this.data[`of ${Peer}`] ?? []).map((service) => ({ ...service, Peer })));
    // Names are in order already, and stay so within a status.
    this.all = [...withoutSidecars(this.data["services"] ?? []), ...imported].sort((one, other) => urgency(status(one), status(other)));
  }

  content() {
    const { all } = this;
    const found = this.matching(all, texts, status);
    return html`
      ${header("Services")} ${all.length ? this.bar("Name, tag or metadata (key=value)", all.map(status)) : null}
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
    `;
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
  </span>
  ${tags(service.Tags, 5)}
  <span class="number">${number(service.Instances)}</span>
  ${health({ passing: service.Passing, warning: service.Warning, critical: service.Critical, maintenance: service.Maintenance })}
`;

customElements.define("services-view", Services);
