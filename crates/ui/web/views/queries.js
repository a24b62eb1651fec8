/** Prepared queries, and what each returns now. */

import { call, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { Filtered } from "../lib/filtered.js";
import { html, repeat } from "../lib/lit.js";
import { copyable, header, shortId, tags } from "../lib/parts.js";
import { readToShow } from "../lib/probe.js";
import { to } from "../lib/router.js";
import { nothing, partly } from "../lib/view.js";
import { address } from "./service.js";

/**
 * @typedef {{ ID: string, Name: string, Token: string, Template: { Type: string }, Service: { Service: string, OnlyPassing: boolean,
 *   Near: string, Tags: string[] | null, Failover: { NearestN: number, Datacenters: string[] | null } },
 *   DNS: { TTL: string } }} Query
 */

class Queries extends Filtered {
  constructor() {
    super();
    /** @type {Record<string, any[]>} what was returned, by id */
    this.results = {};
  }

  get heading() {
    return "Prepared queries";
  }

  start() {
    this.watch("queries", path("query"), { everyMs: 5000 });
  }

  /** @param {Query} query */
  async execute(query) {
    await attempt("Executed.", async () => {
      this.results[query.ID] = (await readToShow(path("query", query.ID, "execute"))).data.Nodes ?? [];
    });
    this.update();
  }

  /** @param {Query} query */
  async discard(query) {
    const done = await confirmed(
      {
        title: `Delete the query ${query.Name || query.ID}?`,
        body: html`<p>Clients and DNS names that use it get no answer afterwards.</p>`,
        action: "Delete",
        isDangerous: true,
        done: "The query is deleted.",
      },
      () => call(path("query", query.ID), { method: "DELETE" }),
    );
    if (done) this.refresh();
  }

  content() {
    const all = /** @type {Query[]} */ (this.data["queries"]);
    const found = this.matching(all, (query) => [query.Name, query.ID, query.Service.Service]);
    return html`
      ${header("Prepared queries")} ${all.length ? this.bar("Name, id or service") : null}
      ${this.filtered.has("queries") && all.length ? partly("query:read") : null}
      ${found.length
        ? html`<div class="panel">${repeat(found, (query) => query.ID, (query) => this.item(query))}</div>`
        : nothing({
            what: "prepared queries",
            permission: "query:read",
            isFiltered: this.filtered.has("queries"),
            isSearch: this.isNarrowed && all.length > 0,
            hint: "Clients create them over the API to find services by stored rules.",
          })}
    `;
  }

  /** @param {Query} query */
  item(query) {
    const { Service, Template, DNS } = query;
    const failover = Service.Failover.Datacenters ?? [];
    const rules = [
      Service.OnlyPassing ? "only passing" : "passing and warning",
      Service.Near && `near ${Service.Near}`,
      failover.length && `fails over to ${failover.join(", ")}`,
      DNS.TTL && `DNS TTL ${DNS.TTL}`,
      query.Token && "runs with its own token, not the caller's",
    ];
    const results = this.results[query.ID];
    return html`<article class="padded">
      <header class="line">
        <h2>${query.Name || "(no name)"}</h2>
        ${Template.Type ? html`<span class="kind">template</span>` : null} ${shortId(query.ID)}
        <span class="actions end">
          <button type="button" @click=${() => this.execute(query)}>Execute</button>
          <button type="button" class="danger" @click=${() => this.discard(query)}>Delete…</button>
        </span>
      </header>
      <p class="quiet">
        Finds <a href=${to("services", Service.Service)}>${Service.Service}</a> ${tags(Service.Tags)}
        ${rules.filter(Boolean).join(" · ")}
      </p>
      ${results
        ? html`<ul class="results" aria-label="Returned instances">
            ${results.length ? null : html`<li class="critical">It returns no instance.</li>`}
            ${results.map(
              (row) => html`<li>${copyable(address(row))} ${row.Service.ID} on <a href=${to("nodes", row.Node.Node)}>${row.Node.Node}</a></li>`,
            )}
          </ul>`
        : null}
    </article>`;
  }
}

customElements.define("queries-view", Queries);
