/** The gateways that run, and the services behind each. */

import { path } from "../lib/api.js";
import { counted } from "../lib/format.js";
import { html, repeat } from "../lib/lit.js";
import { header, mark, urgency } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, nothing, partly } from "../lib/view.js";
import { status } from "./services.js";

/** @typedef {import("./services.js").Summary} Summary */
/** @typedef {Record<string, any>} Row */

const EVERY_MS = 10_000;
/** The config entries whose `Status` says whether an API gateway works. */
const WITH_STATUS = ["api-gateway", "http-route", "tcp-route"];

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
    if (!this.gateways.some(({ Kind }) => Kind === "api-gateway")) return;
    for (const kind of WITH_STATUS.filter((kind) => !this.parts.has(kind))) this.watchPart(kind, path("config", kind), { everyMs: EVERY_MS });
  }

  /** The failed conditions of an API gateway and of its routes. @param {Summary} gateway */
  faults({ Name, Kind }) {
    const entries = Kind === "api-gateway" ? WITH_STATUS.flatMap((kind) => /** @type {Row[]} */ (this.data[kind] ?? [])) : [];
    const isOwn = (/** @type {Row} */ entry) => (entry["Kind"] === Kind ? [entry] : (entry["Parents"] ?? [])).some((/** @type {Row} */ one) => one["Name"] === Name);
    const hasFailed = (/** @type {Row} */ { Type, Status, Resource }) =>
      Status === (Type === "Conflicted" ? "True" : "False") && (Resource?.Kind !== Kind || Resource.Name === Name);
    return entries.filter(isOwn).flatMap((entry) =>
      /** @type {Row[]} */ (entry["Status"]?.Conditions ?? []).filter(hasFailed).map(({ Message }) => ({ entry, text: Message })));
  }

  /** @param {Summary} gateway */
  head(gateway) {
    const faults = this.faults(gateway);
    const isClosed = faults.some(({ entry }) => entry["Kind"] === gateway.Kind);
    const isUnread = gateway.Kind === "api-gateway" && WITH_STATUS.some((kind) => !(kind in this.data) || this.parts.get(kind)?.error);
    const [worst = ""] = [status(gateway), isClosed ? "critical" : faults.length ? "warning" : isUnread ? "unknown" : "passing"].sort(urgency);
    return html`<div class="line">
        ${mark(worst)}
        <h2><a href=${to("services", gateway.Name)}>${gateway.Name}</a></h2>
        <span class="kind">${gateway.Kind}</span> <span class="quiet">${counted(gateway.Instances, "instance")}</span>
        ${gateway.Kind === "mesh-gateway" ? null : html`<a class="end" href=${to("config", gateway.Kind, gateway.Name)}>Configuration</a>`}
      </div>
      ${faults.map(({ entry, text }) => html`<p class="note warning"><span>${entry["Kind"]} ${entry["Name"]}: ${text}</span></p>`)}`;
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
    const item = (/** @type {Summary} */ gateway) => html`<section class="padded">${this.head(gateway)} ${this.behind(gateway)}</section>`;
    const [isFiltered, permission] = [this.filtered.has("services"), "service:read and node:read"];
    return html`${header(this.heading)} ${isFiltered && gateways.length ? partly("service:read", "node:read") : null}
    ${gateways.length
      ? html`<div class="panel">${repeat(gateways, (gateway) => gateway.Name, item)}</div>`
      : nothing({ what: "gateways", permission, isFiltered, hint: "Gateways let traffic into the mesh, out of it, and to other datacenters." })}`;
  }
}

customElements.define("gateways-view", Gateways);
