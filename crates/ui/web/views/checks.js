/** Health checks with their output. */

import { html } from "../lib/lit.js";
import { badge, urgency, when } from "../lib/parts.js";
import { changed, date } from "../lib/times.js";

/**
 * @typedef {{ Node: string, CheckID: string, Name: string, Status: string, Notes: string, Output: string,
 *   ServiceID: string, ServiceName: string, Type?: string, CreateIndex: number, ModifyIndex: number }} Check
 */

/** Finds out when these checks changed last. @param {Check[]} list @param {() => void} done */
export const dated = (list, done) => date(list.map((check) => check.ModifyIndex), done);

/** The agent that runs a check. The cluster names it in the last line of the output. @param {Check} check */
function runner(check) {
  const agent = /\n\nChecked by ([^\n]+?)(, confirmed by [^\n]+)?$/.exec(check.Output)?.[1];
  return agent ? html`<p class="quiet">Runs on ${agent}, for a node without an agent.</p>` : null;
}

/**
 * Since when a check has its status, if the timeline says so. Its index also moves with each new output.
 * @param {Check} check
 * @param {import("./changes.js").Entry[]} entries
 */
function since(check, entries) {
  const last = entries.findLast(({ Node, Check }) => Node === check.Node && Check?.CheckID === check.CheckID);
  if (!last || last.Index < check.CreateIndex) return null;

  const status = last.Event === "flapping" ? last.Status : last.Check?.Status;
  return status === check.Status ? html`<span class="changed">became ${status} ${when(Date.parse(last.Time))}</span>` : null;
}

/** Failing checks first. @param {Check[]} list @param {import("./changes.js").Entry[]} [entries] the timeline of their instance */
export function checks(list, entries = []) {
  if (!list.length) return html`<p class="quiet">No checks: without any, it counts as passing.</p>`;
  const sorted = [...list].sort((one, other) => urgency(one.Status, other.Status));
  return html`<ul class="checks">
    ${sorted.map(
      (check) => html`<li>
        <div class="line">
          ${badge(check.Status)} <b>${check.Name || check.CheckID}</b>
          <span class="quiet">${check.ServiceID ? "" : "node check · "}${check.Type ? `${check.Type} · ` : ""}${check.CheckID}</span>
          <span class="quiet end">${since(check, entries) ?? changed(check.ModifyIndex, "output or status updated")}</span>
        </div>
        ${runner(check)}
        ${check.Notes ? html`<p class="quiet">${check.Notes}</p>` : null}
        ${check.Output ? html`<pre tabindex="0" aria-label="Output of ${check.Name}">${check.Output.trimEnd()}</pre>` : null}
      </li>`,
    )}
  </ul>`;
}
