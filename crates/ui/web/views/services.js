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
 *   Passing: number, Warning: number, Critical: number, Maintenance: number }} Summary
 */

/** An instance is hidden if its service or its node is. */
const PERMISSIONS = "service:read and node:read";

/** @param {Summary} service */
export const status = (service) =>
  service.Critical ? "critical" : service.Warning ? "warning" : service.Maintenance ? "maintenance" : "passing";

/** @param {Summary} service */
const texts = ({ Name, Tags, Meta }) => [
  Name,
  ...Tags,
  ...Object.entries(Meta).flatMap(([name, values]) => values.map((value) => `${name}=${value}`)),
];

class Services extends Filtered {
  get heading() {
    return "Services";
  }

  start() {
    this.watch("services", path("health", "summary", "services"));
  }

  loaded() {
    // Names are in order already, and stay so within a status.
    /** @type {Summary[]} */ (this.data["services"]).sort((one, other) => urgency(status(one), status(other)));
  }

  content() {
    const all = /** @type {Summary[]} */ (this.data["services"]);
    const found = this.matching(all, texts, status);
    return html`
      ${header("Services")} ${all.length ? this.bar("Name, tag or metadata (key=value)", all.map(status)) : null}
      ${this.filtered.has("services") && all.length ? partly(PERMISSIONS) : null}
      ${found.length
        ? rows(found, (service) => service.Name, row, "Services", "services", ["", "Service", "Tags", "Instances", "Health"])
        : nothing({
            what: "services",
            permission: PERMISSIONS,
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
    <a class="name" href=${to("services", service.Name)}>${service.Name}</a>
    ${service.Kind ? html`<span class="kind">${service.Kind}</span>` : null}
  </span>
  ${tags(service.Tags, 5)}
  <span class="number">${number(service.Instances)}</span>
  ${health({ passing: service.Passing, warning: service.Warning, critical: service.Critical, maintenance: service.Maintenance })}
`;

customElements.define("services-view", Services);
