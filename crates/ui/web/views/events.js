/** User events that reached this agent. */

import { call, ownDatacenter, ownNode, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { fromBase64, textOf } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { header } from "../lib/parts.js";
import { rows } from "../lib/rows.js";
import { View, nothing } from "../lib/view.js";

/** @typedef {{ ID: string, Name: string, Payload: string | null, NodeFilter: string, ServiceFilter: string, TagFilter: string, LTime: number }} Event */

class Events extends View {
  get heading() {
    return "Events";
  }

  start() {
    this.watch("events", path("event", "list"));
  }

  async fire() {
    await confirmed(
      {
        title: "Fire an event",
        body: html`
          <label>Name <input name="name" required autocomplete="off" /></label>
          <label>Payload <textarea name="payload" rows="3"></textarea></label>
          <label>Only on nodes that match <input name="node" placeholder="regular expression" autocomplete="off" /></label>
          <label>Only on nodes with service <input name="service" placeholder="regular expression" autocomplete="off" /></label>
        `,
        action: "Fire",
        done: "The event is on its way to the agents.",
      },
      (form) => {
        const field = (/** @type {string} */ name) => String(form.get(name) ?? "");
        const params = { node: field("node") || null, service: field("service") || null };
        return call(path("event", "fire", field("name")), { method: "PUT", params, body: field("payload") });
      },
    );
  }

  content() {
    const events = /** @type {Event[]} */ (this.data["events"]).toReversed();
    return html`
      ${header("Events", html`<button type="button" class="main" @click=${() => this.fire()}>Fire an event…</button>`)}
      <p class="quiet">These have reached the agent <b>${ownNode}</b> in <b>${ownDatacenter}</b>. New events go to ${this.place.datacenter}.</p>
      ${events.length
        ? rows(events, (event) => event.ID, row, "Events", "events", ["Event", "Payload", "Only for"])
        : nothing({
            what: "events",
            permission: "event:read",
            isFiltered: this.filtered.has("events"),
            hint: "The last 256 events that reach this agent appear here, the newest first.",
          })}
    `;
  }
}

/** @param {Event} event */
function row(event) {
  const text = textOf(fromBase64(event.Payload));
  const only = [
    event.NodeFilter && `nodes ${event.NodeFilter}`,
    event.ServiceFilter && `service ${event.ServiceFilter}`,
    event.TagFilter && `tag ${event.TagFilter}`,
  ];
  return html`<span class="main"><b class="name">${event.Name}</b></span>
    ${text === null ? html`<i class="quiet">binary</i>` : html`<code class="cut" title=${text}>${text}</code>`}
    <span class="quiet cut">${only.filter(Boolean).join(", ")}</span>`;
}

customElements.define("events-view", Events);
