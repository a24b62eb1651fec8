/** All nodes with their health; those that need attention come first. */

import { path } from "../lib/api.js";
import { Filtered, pairs } from "../lib/filtered.js";
import { number } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, header, health, mark, urgency, when } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing, partly } from "../lib/view.js";

/**
 * @typedef {{ Node: string, ID: string, Address: string, Meta: Record<string, string> | null, Services: number,
 *   Passing: number, Warning: number, Critical: number, Status: string, Maintenance: boolean }} Summary
 * @typedef {{ Node: string, CertificateExpires: string, RenewalOverdue: boolean }} Member
 */

/** Metadata that agents set by themselves: it is the same nearly everywhere. */
const COMMON = ["consul-network-segment", "consul-version"];

/** That route can't block. */
const MEMBERS_EVERY_MS = 15_000;

/** Only a node's own checks count. Those of its services are in the column Checks. @param {Summary} node */
export const status = (node) => (node.Maintenance ? "maintenance" : node.Status);

class Nodes extends Filtered {
  get heading() {
    return "Nodes";
  }

  start() {
    this.watch("nodes", path("health", "summary", "nodes"));
    // Only a managed cluster has members, and only operators may read them.
    this.watchPart("cluster", path("operator", "cluster"), { everyMs: MEMBERS_EVERY_MS, optional: true });
  }

  loaded(/** @type {string} */ name) {
    if (name !== "nodes") return;
    /** @type {Summary[]} */ (this.data["nodes"]).sort((one, other) => urgency(status(one), status(other)) || other.Critical - one.Critical);
  }

  content() {
    const all = /** @type {Summary[]} */ (this.data["nodes"]);
    const texts = (/** @type {Summary} */ node) => [node.Node, node.Address, node.ID, ...pairs(node.Meta)];
    const found = this.matching(all, texts, status);

    const listed = /** @type {Member[]} */ (this.data["cluster"]?.Members ?? []);
    const members = new Map(listed.map((member) => [member.Node.toLowerCase(), member]));
    const kind = members.size ? "nodes managed" : "nodes";
    const titles = ["", "Node", "Address", "Metadata", "Services", "Checks", ...(members.size ? ["Certificate"] : [])];
    const draw = (/** @type {Summary} */ node) => html`${row(node)}${certificate(members.get(node.Node.toLowerCase()))}`;
    return html`
      ${header("Nodes")} ${all.length ? this.bar("Name, address or metadata (key=value)", all.map(status)) : null}
      ${this.filtered.has("nodes") && all.length ? partly("node:read") : null}
      ${found.length
        ? rows(found, (node) => node.Node, draw, "Nodes", kind, titles)
        : nothing({
            what: "nodes",
            permission: "node:read",
            isFiltered: this.filtered.has("nodes"),
            isSearch: this.isNarrowed && all.length > 0,
            hint: "Nodes appear here as soon as their agents join.",
          })}
    `;
  }
}

/** @param {Summary} node */
const row = (node) => html`
  ${mark(status(node))}
  <span class="main"><a class="name" title=${node.Node} href=${to("nodes", node.Node)}>${node.Node}</a></span>
  <code class="quiet cut">${node.Address}</code>
  <span class="quiet cut">
    ${Object.entries(node.Meta ?? {})
      .filter(([name]) => !COMMON.includes(name))
      .map(([, value]) => value)
      .join(" · ")}
  </span>
  <span class="number">${number(node.Services)}</span>
  ${health({ passing: node.Passing, warning: node.Warning, critical: node.Critical })}
`;

/** @param {Member | undefined} member */
function certificate(member) {
  if (!member) return null;
  const end = Date.parse(member.CertificateExpires);
  if (member.RenewalOverdue) return html`<span class="cut">${badge("warning", "renewal overdue")}</span>`;
  return html`<span class="quiet cut">${end < Date.now() ? "ended" : "ends"} ${when(end)}</span>`;
}

customElements.define("nodes-view", Nodes);
