/** The servers: leader, voters, replication lag and autopilot health. */

import { call, path } from "../lib/api.js";
import { confirmed } from "../lib/ask.js";
import { brief, number } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, copyable, header, icon } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View } from "../lib/view.js";

/**
 * @typedef {{ ID: string, Node: string, Address: string, Leader: boolean, Voter: boolean, LastIndex: number }} Server
 * @typedef {{ ID: string, Healthy: boolean, SerfStatus: string, Version: string, LastContact: string, LastIndex: number,
 *   LastTerm: number, StableSince: string }} Health
 */

/** These routes can't block. */
const EVERY_MS = 3000;

class Servers extends View {
  get heading() {
    return "Servers";
  }

  start() {
    this.watch("raft", path("operator", "raft", "configuration"), { everyMs: EVERY_MS });
    // The health route returns 429 while a server is unhealthy, so use the state route.
    this.watchPart("autopilot", path("operator", "autopilot", "state"), { everyMs: EVERY_MS });
    this.watch("datacenters", path("catalog", "datacenters"), { everyMs: 30_000 });
  }

  async transfer() {
    await confirmed(
      {
        title: "Hand leadership to another server?",
        body: html`<p>Writes wait for a moment.</p>`,
        action: "Hand over",
        done: "Another server leads now.",
      },
      () => call(path("operator", "raft", "transfer-leader"), { method: "POST" }),
    );
    this.refresh();
  }

  content() {
    const servers = /** @type {Server[]} */ (this.data["raft"].Servers);
    servers.sort((one, other) => one.Node.localeCompare(other.Node));
    const state = this.data["autopilot"];
    const lacksHealth = this.parts.get("autopilot")?.error || (!state && this.doubt);
    if (lacksHealth) return html`${header(this.heading)}${withoutHealth(servers)}`;
    if (!state) return header(this.heading);

    const health = /** @type {Record<string, { Server: any }>} */ (state.Servers ?? {});
    const voters = servers.filter((server) => server.Voter).length;
    const newest = Math.max(...servers.map((server) => server.LastIndex));
    const spare = state.FailureTolerance;
    return html`
      ${header(
        html`Servers ${badge(state.Healthy ? "passing" : "critical", state.Healthy ? "healthy" : "not healthy")}`,
        voters > 1 ? html`<button type="button" @click=${() => this.transfer()}>Hand over leadership…</button>` : null,
      )}
      <p class="lead">${tolerance(voters, spare)}</p>
      <div class="panel scroll">
        <table>
          <thead>
            <tr>
              <th>Server</th>
              <th>Role</th>
              <th>Health</th>
              <th>Address</th>
              <th class="right">Entries behind</th>
              <th>Last contact</th>
              <th>Version</th>
              <th>Data</th>
            </tr>
          </thead>
          <tbody>
            ${servers.map((server) => {
              const own = health[server.ID];
              const facts = /** @type {any} */ (own ?? {});
              return html`<tr>
                <td><a class="name" href=${to("nodes", server.Node)}>${server.Node}</a></td>
                <td>${server.Leader ? html`${icon("leader")} leader` : server.Voter ? "voter" : facts.NodeType === "read-replica" ? "read replica" : "not voting yet"}</td>
                <td>${own ? badge(facts.Healthy ? "passing" : "critical", facts.NodeStatus ?? "") : badge("unknown")}</td>
                <td>${copyable(server.Address)}</td>
                <td class="right">${server.Leader ? "–" : number(Math.max(0, newest - server.LastIndex))}</td>
                <td>${server.Leader ? "–" : brief(facts.LastContact ?? "")}</td>
                <td>${version(facts)}</td>
                <td>${comparison(facts.Curule?.StateDigest)}</td>
              </tr>`;
            })}
          </tbody>
        </table>
      </div>
      <dl class="facts">
        <div><dt>newest entry of the log</dt><dd>${number(newest)}</dd></div>
        ${state.FeatureLevel ? html`<div><dt>feature level</dt><dd>${state.FeatureLevel}</dd></div>` : null}
        <div><dt>datacenters</dt><dd>${/** @type {string[]} */ (this.data["datacenters"]).join(", ")}</dd></div>
      </dl>
    `;
  }
}

/** What any server knows about the others. @param {Server[]} servers */
const withoutHealth = (servers) => html`
  <p class="lead">No leader has reported the health of these servers. The <a href=${to("overview")}>overview</a> shows which ones are down.</p>
  <div class="panel scroll">
    <table>
      <thead>
        <tr><th>Server</th><th>Role</th><th>Address</th></tr>
      </thead>
      <tbody>
        ${servers.map((server) => html`<tr>
          <td><a class="name" href=${to("nodes", server.Node)}>${server.Node}</a></td>
          <td>${server.Voter ? "voter" : "non-voter"}</td>
          <td>${copyable(server.Address)}</td>
        </tr>`)}
      </tbody>
    </table>
  </div>
`;

/** @param {{ Version?: string, Curule?: { Build: string, MaxFeatureLevel: number | null } }} server */
function version({ Version, Curule }) {
  const name = Curule?.Build ? `Curule ${Curule.Build}` : (Version ?? "");
  return Curule?.MaxFeatureLevel ? `${name}, level ${Curule.MaxFeatureLevel}` : name;
}

/** Whether a server has the same data as the others. @param {{ Differences: string[] } | null | undefined} digest */
function comparison(digest) {
  if (!digest) return "–";
  return digest.Differences.length ? badge("critical", `differs: ${digest.Differences.join(", ")}`) : "equal";
}

/** What happens if servers fail. @param {number} voters @param {number} spare */
function tolerance(voters, spare) {
  if (voters === 1) return "There is one server. While it is down, nothing can be changed or found.";
  if (spare > 0) return html`<b>${spare}</b> of ${voters} servers can fail, and writes go on.`;
  return html`<b class="warning">If one more server fails, writes stop.</b>`;
}

customElements.define("servers-view", Servers);
