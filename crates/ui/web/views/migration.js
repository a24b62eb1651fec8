/** The status of a live migration from Consul's servers. The commands are on the command line. */

import { path } from "../lib/api.js";
import { counted, number } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, copyable, header, icon } from "../lib/parts.js";
import { View } from "../lib/view.js";

/**
 * @typedef {{ Name: string, Address: string, Alive: boolean, Leader: boolean, Voter: boolean, Lag: number | null }} Server
 * @typedef {{ Compared: number, Differing: number, Differences: string[] }} Counts
 * @typedef {Counts & { Server: string, AgeSeconds: number }} Records
 * @typedef {{ Action: string, Steps: string[], HasEnded: boolean, Error: string }} Operation
 * @typedef {{ Phase: string, ConsulVersion: string, Bridge: string, Index: number, Lag: number | null,
 *   ConsulServers: Server[], Records: Records[], Answers: Counts, Unsupported: string[], Blockers: string[],
 *   Endings: string[], Operation: Operation | null, Next: string }} Status
 */

/** This route can't block. */
const EVERY_MS = 2000;

class Migration extends View {
  get heading() {
    return "Migration";
  }

  start() {
    this.watch("status", path("operator", "migration"), { everyMs: EVERY_MS });
  }

  content() {
    const status = /** @type {Status} */ (this.data["status"]);
    const isWell = status.Phase !== "abandoned" && !status.Blockers.length;
    return html`
      ${header(html`Migration ${badge(isWell ? "passing" : "warning", status.Phase)}`)}
      <p class="lead">${withCode(status.Next)}</p>
      ${status.Operation ? operation(status.Operation) : null} ${status.ConsulVersion ? details(status) : null}
    `;
  }
}

/** Shows the parts in backticks as code. @param {string} text */
const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {Operation} last */
function operation({ Action, Steps, HasEnded, Error }) {
  if (HasEnded && !Error) return null;
  return html`<p class="note ${Error ? "warning" : ""}" role="status">
    ${Error ? icon("warning") : null}
    <span><code>migrate ${Action}</code> ${Error ? `has failed: ${Error}` : `is running. ${Steps.at(-1) ?? ""}`}</span>
  </p>`;
}

/** @param {Status} status */
function details(status) {
  const { Answers, Records } = status;
  const records = Records.flatMap((one) => one.Differences.map((line) => `${line} (${one.Server})`));
  return html`
    ${list("Blockers", status.Blockers)}
    <div class="panel scroll">
      <table>
        <thead>
          <tr>
            <th>Consul server</th>
            <th>Role</th>
            <th>Address</th>
            <th class="right">Entries behind</th>
            <th>Records</th>
          </tr>
        </thead>
        <tbody>
          ${status.ConsulServers.map((server) => row(server, Records.find((one) => one.Server === server.Name)))}
        </tbody>
      </table>
    </div>
    <dl class="facts">
      <div><dt>Consul</dt><dd>${status.ConsulVersion}</dd></div>
      <div><dt>bridge</dt><dd>${status.Bridge}</dd></div>
      <div><dt>applied entry</dt><dd>${number(status.Index)}</dd></div>
      ${status.Lag === null ? null : html`<div><dt>Curule lags by</dt><dd>${counted(status.Lag, "entry", "entries")}</dd></div>`}
      <div><dt>answers</dt><dd>${compared(Answers)}</dd></div>
    </dl>
    ${list("Records that differ", records)} ${list("Answers that differ", Answers.Differences)}
    ${list("Not supported yet", status.Unsupported)} ${list("These end with Consul's servers", status.Endings)}
  `;
}

/** @param {Server} server @param {Records | undefined} records */
const row = ({ Name, Address, Alive, Leader, Voter, Lag }, records) => html`<tr>
  <td class="name">${Name}</td>
  <td>${!Alive ? badge("critical", "failed") : Leader ? html`${icon("leader")} leader` : Voter ? "voter" : "non-voter"}</td>
  <td>${copyable(Address)}</td>
  <td class="right">${Lag === null ? "–" : number(Lag)}</td>
  <td>${records ? html`${compared(records)}, ${counted(records.AgeSeconds, "second")} ago` : "–"}</td>
</tr>`;

/** @param {Counts} counts */
const compared = ({ Compared, Differing }) =>
  Differing ? badge("critical", `${number(Differing)} of ${number(Compared)} differ`) : `${number(Compared)} compared, none differ`;

/** @param {string} title @param {string[]} lines */
const list = (title, lines) =>
  lines.length ? html`<h2>${title}</h2><ul>${lines.map((line) => html`<li>${line}</li>`)}</ul>` : null;

customElements.define("migration-view", Migration);
