/** The callers and the upstreams of a service. Each line shows whether intentions allow the call. */

import { path } from "../lib/api.js";
import { toIntention } from "../lib/bookmarks.js";
import { counted } from "../lib/format.js";
import { graph } from "../lib/graph.js";
import { html } from "../lib/lit.js";
import { mark } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, partly } from "../lib/view.js";
import { serviceHeader, toServices } from "./service_tabs.js";

/**
 * @typedef {{ Name: string, InstanceCount: number, ChecksWarning: number, ChecksCritical: number, Source: string,
 *   Intention: { Allowed: boolean, HasPermissions: boolean } }} Neighbor
 */

/** More cards than these are no longer a picture. Denied calls come first. */
const CARDS_MAX = 200;

/** @param {Neighbor} neighbor */
const verdict = ({ Intention }) => (Intention.HasPermissions ? "by request" : Intention.Allowed ? "allowed" : "denied");

/** @param {Neighbor[]} all */
const shown = (all) => all.toSorted((one, other) => Number(verdict(other) === "denied") - Number(verdict(one) === "denied")).slice(0, CARDS_MAX);

/** @param {Neighbor} neighbor @param {string} intention the address of its editor */
function card(neighbor, intention) {
  const { Name, InstanceCount, ChecksWarning, ChecksCritical, Source } = neighbor;
  const isVirtual = Source === "routing-config";
  return html`<span class="title">
      ${mark(ChecksCritical ? "critical" : ChecksWarning ? "warning" : InstanceCount ? "passing" : "unknown")}
      <a class="name" title=${Name} href=${to("services", Name, isVirtual ? "routing" : "topology")}>${Name}</a>
    </span>
    <span class="quiet">
      <a class=${verdict(neighbor) === "denied" ? "critical" : ""} href=${intention}>${verdict(neighbor)}</a> ·
      ${isVirtual ? "routed to others" : counted(InstanceCount, "instance")}
    </span>`;
}

class Topology extends View {
  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return toServices();
  }

  start() {
    this.watch("topology", path("internal", "ui", "service-topology", this.heading), { params: { kind: true } });
  }

  content() {
    const { Downstreams, Upstreams, Protocol, TransparentProxy, FilteredByACLs } = this.data["topology"];
    const [callers, called, own] = [shown(Downstreams), shown(Upstreams), this.heading];
    const kind = (/** @type {Neighbor} */ neighbor) => verdict(neighbor).replace(" ", "-");
    const self = html`<b class="name">${own}</b> <span class="quiet">${Protocol || "tcp"}${TransparentProxy ? " · transparent proxy" : ""}</span>`;
    return html`${serviceHeader(own, "topology")} ${FilteredByACLs ? partly("service:read", "node:read") : null}
    ${graph([
      {
        title: "Callers",
        empty: "Unknown. No proxy of the mesh calls it, and lookups by DNS or HTTP are not recorded.",
        cards: callers.map((one) => card(one, toIntention(one.Name, own))),
        lines: callers.map((one, from) => ({ from, to: 0, kind: kind(one) })),
      },
      { title: "Service", cards: [self], lines: called.map((one, at) => ({ from: 0, to: at, kind: kind(one) })) },
      { title: "Upstreams", empty: "Unknown. It calls no service through the mesh.", cards: called.map((one) => card(one, toIntention(own, one.Name))) },
    ], "stacked")}
    <p class="quiet">
      Calls are known from the upstreams of proxies, and for transparent proxies from intentions. Calls outside the mesh are not shown.
      ${Math.max(Downstreams.length, Upstreams.length) > CARDS_MAX ? `Each side shows ${CARDS_MAX} services at most.` : null}
    </p>`;
  }
}

customElements.define("topology-view", Topology);
