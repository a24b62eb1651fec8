/** One node: its checks, services and sessions. */

import { assertOwnNode, call, isOwnNode, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { html } from "../lib/lit.js";
import { copyable, facts, header, mark, shortId, tags, urgency, worst } from "../lib/parts.js";
import { address } from "./service.js";
import { go, to } from "../lib/router.js";
import { View, nothing, partly } from "../lib/view.js";
import { checks, dated } from "./checks.js";

/** @typedef {import("./checks.js").Check} Check */

class Node extends View {
  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return html`<a href=${to("nodes")}>Nodes</a>`;
  }

  start() {
    this.watch("checks", path("health", "node", this.heading));
    this.watch("node", path("catalog", "node-services", this.heading), { optional: true });
  }

  loaded(/** @type {string} */ name) {
    if (name === "checks") void dated(this.data["checks"], () => this.update());
  }

  /** @param {boolean} isOn */
  async maintain(isOn) {
    const act = async (/** @type {FormData | null} */ form) => {
      await assertOwnNode();
      await call(path("agent", "maintenance"), {
        method: "PUT",
        params: { enable: String(isOn), reason: String(form?.get("reason") ?? ""), dc: null },
      });
    };
    if (!isOn) {
      await attempt("Maintenance mode is off.", () => act(null));
      return;
    }
    await confirmed(
      {
        title: `Put ${this.heading} into maintenance mode?`,
        body: html`<p>Clients no longer get any of its services.</p>
          <label>Reason <input name="reason" autocomplete="off" /></label>`,
        action: "Turn on",
        done: "Maintenance mode is on.",
      },
      act,
    );
  }

  async deregister() {
    const done = await confirmed(
      {
        title: `Deregister ${this.heading}?`,
        body: html`<p>
          The node, its services and checks are removed from the catalog. A running agent registers them again.
        </p>`,
        action: "Deregister",
        isDangerous: true,
        done: `${this.heading} is deregistered.`,
      },
      () => call(path("catalog", "deregister"), { method: "PUT", body: { Node: this.heading } }),
    );
    if (done) go(to("nodes"), { replace: true });
  }

  content() {
    const node = this.data["node"]?.Node;
    if (!node) {
      return html`${header(this.heading, null, this.above)}
      ${nothing({
        what: "such node",
        permission: `node:read on ${this.heading}`,
        // Without a token, only an empty list of checks reveals ACL filtering.
        isFiltered: this.filtered.has("node") || this.filtered.has("checks"),
        hint: "It isn't in the catalog.",
      })}`;
    }
    const all = /** @type {Check[]} */ (this.data["checks"]);
    const own = all.filter((check) => !check.ServiceID);
    // Only the agent that serves this page can be put into maintenance mode here.
    const isHere = isOwnNode(this.heading);
    const isMaintained = all.some((check) => check.CheckID === "_node_maintenance");
    const actions = html`
      ${isHere
        ? html`<button type="button" @click=${() => this.maintain(!isMaintained)}>
            ${isMaintained ? "End maintenance" : "Maintenance mode…"}
          </button>`
        : null}
      <button type="button" class="danger" @click=${() => this.deregister()}>Deregister…</button>
    `;
    const services = /** @type {any[]} */ (this.data["node"].Services ?? []).map((service) => ({
      service,
      status: worst(all.filter((check) => !check.ServiceID || check.ServiceID === service.ID)),
    }));
    services.sort((one, other) => urgency(one.status, other.status));
    return html`
      ${header(html`${mark(isMaintained ? "maintenance" : worst(own.map((check) => ({ ...check, CheckID: "" }))))} ${this.heading}`, actions, this.above)}
      <dl class="facts">
        <div><dt>address</dt><dd>${copyable(node.Address)}</dd></div>
        ${node.ID ? html`<div><dt>id</dt><dd>${shortId(node.ID)}</dd></div>` : null}
      </dl>
      ${facts(node.Meta)}
      <h2>Services</h2>
      ${this.filtered.has("node") ? partly("service:read") : null}
      ${services.length
        ? html`<ul class="panel on-node">
            ${services.map(
              ({ service, status }) => html`<li class="line">
                ${mark(status)}
                <a class="name" href=${to("services", service.Service)}>${service.Service}</a>
                <span class="quiet cut">${service.ID === service.Service ? "" : service.ID}</span>
                ${service.Port ? copyable(address({ Node: node, Service: service })) : html`<span></span>`}
                ${tags(service.Tags)}
              </li>`,
            )}
          </ul>`
        : html`<p class="quiet">No services on this node${this.filtered.has("node") ? " that your token may read" : ""}.</p>`}
      <h2>Node checks</h2>
      <div class="panel padded">${checks(own)}</div>
      <p><a href=${`${to("sessions")}?filter=${encodeURIComponent(this.heading)}`}>Sessions of this node</a></p>
    `;
  }
}

customElements.define("node-view", Node);
