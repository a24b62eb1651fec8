/** The gateways that run, and the services behind each. */

import { path } from "../lib/api.js";
import { counted } from "../lib/format.js";
import { html, repeat } from "../lib/lit.js";
import { header, mark } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, nothing, partly } from "../lib/view.js";
import { status } from "./services.js";

/** @typedef {import("./services.js").Summary} Summary */
/** @typedef {Record<string, any>} Row */

const EVERY_MS = 10_000;

/** @param {string} name @param {string} [how] */
const service = (name, how = "") => html`<li><a href=${to("services", name)}>${name}</a> <span class="quiet">${how}</span></li>`;

class Gateways extends View {
  get heading() {
    return "Gateways";
  }

  /** @returns {Summary[]} */
  get gateways() {
    return this.data["services"].filter((/** @type {Summary} */ { Kind }) => Kind.endsWith("-gateway"));
  }

  start() {
    this.watch("services", path("health", "summary", "services"));
  }

  loaded(/** @type {string} */ name) {
    if (name !== "services") return;
    for (const { Name, Kind } of this.gateways.filter(({ Name, Kind }) => Kind !== "mesh-gateway" && !this.parts.has(`behind ${Name}`))) {
      const address = Kind === "api-gateway" ? path("config", "bound-api-gateway", Name) : path("catalog", "gateway-services", Name);
      this.watchPart(`behind ${Name}`, address, { everyMs: EVERY_MS, optional: true });
    }
  }

  /** @param {Summary} gateway */
  behind({ Name, Kind }) {
    if (Kind === "mesh-gateway") return html`<p class="quiet">It carries traffic to and from other datacenters and peers.</p>`;
    const route = (/** @type {Row} */ listener, /** @type {Row} */ { Kind, Name }) =>
      html`<li><a href=${to("config", Kind, Name)}>${Name}</a> <span class="quiet">${Kind} on the listener ${listener["Name"]}</span></li>`;
    return this.shownPart(`behind ${Name}`, (found) => {
      const items =
        Kind === "api-gateway"
          ? /** @type {Row[]} */ (found?.Listeners ?? []).flatMap((listener) => (listener["Routes"] ?? []).map((/** @type {Row} */ one) => route(listener, one)))
          : /** @type {Row[]} */ (found ?? []).map(({ Service, Port, Protocol, Hosts }) => service(Service.Name, Port ? `${Protocol} on port ${Port} ${Hosts?.join(" ") ?? ""}` : ""));
      return items.length ? html`<ul class="results">${items}</ul>` : html`<p class="quiet">Nothing is behind it yet.</p>`;
    });
  }

  content() {
    const { gateways } = this;
    const item = (/** @type {Summary} */ gateway) => html`<section class="padded">
      <div class="line">
        ${mark(status(gateway))}
        <h2><a href=${to("services", gateway.Name)}>${gateway.Name}</a></h2>
        <span class="kind">${gateway.Kind}</span> <span class="quiet">${counted(gateway.Instances, "instance")}</span>
        ${gateway.Kind === "mesh-gateway" ? null : html`<a class="end" href=${to("config", gateway.Kind, gateway.Name)}>Configuration</a>`}
      </div>
      ${this.behind(gateway)}
    </section>`;
    const [isFiltered, permission] = [this.filtered.has("services"), "service:read and node:read"];
    return html`${header(this.heading)} ${isFiltered && gateways.length ? partly(permission) : null}
    ${gateways.length
      ? html`<div class="panel">${repeat(gateways, (gateway) => gateway.Name, item)}</div>`
      : nothing({ what: "gateways", permission, isFiltered, hint: "Gateways let traffic into the mesh, out of it, and to other datacenters." })}`;
  }
}

customElements.define("gateways-view", Gateways);
