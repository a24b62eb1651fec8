/** The newest requests in the audit log of the agent that serves this page. */

import { path } from "../lib/api.js";
import { Authors } from "../lib/authors.js";
import { html } from "../lib/lit.js";
import { header, search, table, when } from "../lib/parts.js";
import { remember } from "../lib/router.js";
import { View, nothing, partial } from "../lib/view.js";

/**
 * @typedef {{ id: string, timestamp: string, auth: { accessor_id: string, subject?: string }, response: { status: string },
 *   objects?: { action: string, kind: string, name: string }[],
 *   request: { operation: string, endpoint: string, remote_addr: string, query_params?: Record<string, string> } }} AuditEvent
 */

const EVENTS_MAX = 200;

class Audit extends View {
  authors = new Authors();

  get heading() {
    return "Audit log";
  }

  get text() {
    return this.place.query.get("filter") ?? "";
  }

  /** It does not poll, because each of its requests would be an event too. */
  start() {
    const params = { dc: null, search: this.text || null, limit: EVENTS_MAX };
    this.watch("events", path("agent", "audit"), { params, optional: true, everyMs: Infinity });
  }

  loaded() {
    void this.authors.read((this.data["events"] ?? []).map((/** @type {AuditEvent} */ event) => event.auth.accessor_id), () => this.update());
  }

  /** @param {SubmitEvent} event */
  submitted(event) {
    event.preventDefault();
    remember("filter", this.text);
    this.lives.pop()?.stop();
    this.start();
  }

  content() {
    const events = /** @type {AuditEvent[] | null} */ (this.data["events"]);
    if (!events) {
      const hint = html`To record the requests to this agent, add an <code>audit</code> block to its configuration.`;
      return html`${header(this.heading)} ${nothing({ what: "audit log", hint })}`;
    }
    const end = this.headers["events"]?.get("X-Curule-Searched-Back-To");
    const start = this.headers["events"]?.get("X-Curule-Log-Begins");
    return html`
      ${header(this.heading)}
      <form class="bar" @submit=${(/** @type {SubmitEvent} */ event) => this.submitted(event)}>
        ${search(this.text, (text) => this.place.query.set("filter", text), "Accessor, address, method or path")}
        <button type="submit">Search</button>
        <span class="quiet">The newest requests to this agent.${start ? ` Its log begins at ${new Date(start).toLocaleString()}.` : null}</span>
      </form>
      ${end ? partial(`This result is partial: searched back to ${new Date(end).toLocaleString()}. The log has older requests.`) : null}
      ${events.length
        ? table(["When", "Token", "From", "Request", "Result"], events, (event) => event.id, (event) => cells(event, this.authors), "wrapped")
        : nothing({ what: "requests", isSearch: this.text !== "" })}
    `;
  }
}

/** @param {AuditEvent} event @param {Authors} authors */
function cells({ timestamp, auth, request, response, objects = [] }, authors) {
  const query = String(new URLSearchParams(request.query_params));
  return [
    when(Date.parse(timestamp)),
    auth.accessor_id ? html`${authors.name(auth.accessor_id)} ${auth.subject}` : "unknown",
    request.remote_addr,
    html`<code>${request.operation} ${request.endpoint}${query ? `?${query}` : ""}</code>
      ${objects.map(({ action, kind, name }) => html`<div class="quiet">${action} ${kind} ${name}</div>`)}`,
    response.status,
  ];
}

customElements.define("audit-view", Audit);
