/** The discovery chain of a service: which route takes a request, how it is split, and where it ends. */

import { path } from "../lib/api.js";
import { graph } from "../lib/graph.js";
import { html } from "../lib/lit.js";
import { to } from "../lib/router.js";
import { View } from "../lib/view.js";
import { serviceHeader, toServices } from "./service_tabs.js";

/** @typedef {Record<string, any>} Row */

const KINDS = ["service-router", "service-splitter", "service-resolver"];

/** The conditions of a route. @param {Row | undefined} http */
function conditions(http = {}) {
  const test = (/** @type {Row} */ { Name, Exact, Prefix, Suffix, Regex, Invert }) =>
    `${Invert ? "not " : ""}${Name}${Exact ? `=${Exact}` : Prefix ? `=${Prefix}…` : Suffix ? `=…${Suffix}` : Regex ? `~${Regex}` : ""}`;
  const { PathExact, PathPrefix, PathRegex, Methods, Header, QueryParam } = http;
  const where = PathExact ?? (PathPrefix ? `${PathPrefix}…` : PathRegex ? `~${PathRegex}` : "any path");
  return { where, more: [...(Methods ?? []), ...(Header ?? []).map(test), ...(QueryParam ?? []).map((/** @type {Row} */ one) => `?${test(one)}`)].join(" ") };
}

/** @param {Row} target */
const nameOf = ({ Service, ServiceSubset, Peer, Datacenter }) =>
  `${Service}${ServiceSubset ? ` (${ServiceSubset})` : ""} ${Peer ? `at peer ${Peer}` : `in ${Datacenter}`}`;

/** The chain as columns. A route without a splitter sends all requests one way. @param {Row} chain */
function columns({ Nodes, Targets, StartNode }) {
  const routes = /** @type {Row[]} */ (Nodes[StartNode].Routes ?? [{ NextNode: StartNode }]);
  const splits = routes.flatMap(({ NextNode }, from) =>
    /** @type {Row[]} */ (Nodes[NextNode].Splits ?? [{ Weight: 100, NextNode }]).map((split) => ({ from, weight: split["Weight"], next: split["NextNode"] })),
  );
  const ends = [...new Set(splits.map(({ next }) => next))];
  const route = (/** @type {Row} */ { Definition }) => {
    const { where, more } = conditions(Definition?.Match?.HTTP ?? undefined);
    return html`<b class="name" title=${where}>${Definition ? where : "all traffic"}</b> <span class="quiet" title=${more}>${more}</span>`;
  };
  const end = (/** @type {string} */ node) => {
    const { Target, Failover } = Nodes[node].Resolver;
    const others = /** @type {string[]} */ (Failover?.Targets ?? []).map((id) => nameOf(Targets[id])).join(", then ");
    return html`<a class="name" title=${nameOf(Targets[Target])} href=${to("services", Targets[Target].Service)}>${nameOf(Targets[Target])}</a>
      <span class="quiet" title=${others}>${others ? `fails over to ${others}` : ""}</span>`;
  };
  return [
    { title: "Routes, first match", cards: routes.map(route), lines: splits.map(({ from }, at) => ({ from, to: at })) },
    { title: "Shares", cards: splits.map(({ weight }) => html`<b>${weight}%</b>`), lines: splits.map(({ next }, from) => ({ from, to: ends.indexOf(next) })) },
    { title: "Targets", cards: ends.map(end) },
  ];
}

class Routing extends View {
  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return toServices();
  }

  start() {
    this.watch("chain", path("discovery-chain", this.heading));
  }

  content() {
    const { Chain } = this.data["chain"];
    return html`${serviceHeader(this.heading, "routing")} ${graph(columns(Chain))}
      <p class="quiet">
        The protocol is ${Chain.Protocol}. These entries decide the routing:
        ${KINDS.map((kind, at) => html`${at ? ", " : ""}<a href=${to("config", kind, this.heading)}>${kind}</a>`)}
      </p>`;
  }
}

customElements.define("routing-view", Routing);
