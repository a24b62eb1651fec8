/** Health checks with their output. */

import { html } from "../lib/lit.js";
import { badge, urgency } from "../lib/parts.js";
import { changed, date } from "../lib/times.js";

/**
 * @typedef {{ Node: string, CheckID: string, Name: string, Status: string, Notes: string, Output: string,
 *   ServiceID: string, ServiceName: string, Type?: string, ModifyIndex: number }} Check
 */

/** Finds out when these checks changed last. @param {Check[]} list @param {() => void} done */
export const dated = (list, done) => date(list.map((check) => check.ModifyIndex), done);

/** The agent that runs a check. The cluster names it in the last line of the output. @param {Check} check */
function runner(check) {
  const agent = /\n\nChecked by ([^\n]+?)(, confirmed by [^\n]+)?$/.exec(check.Output)?.[1];
  return agent ? html`<p class="quiet">Runs on ${agent}, for a node without an agent.</p>` : null;
}

/** Failing checks first. @param {Check[]} list */
export function checks(list) {
  if (!list.length) return html`<p class="quiet">No checks: without any, it counts as passing.</p>`;
  const sorted = [...list].sort((one, other) => urgency(one.Status, other.Status));
  return html`<ul class="checks">
    ${sorted.map(
      (check) => html`<li>
        <div class="line">
          ${badge(check.Status)} <b>${check.Name || check.CheckID}</b>
          <span class="quiet">${check.ServiceID ? "" : "node check · "}${check.Type ? `${check.Type} · ` : ""}${check.CheckID}</span>
          <span class="quiet end">${changed(check.ModifyIndex)}</span>
        </div>
        ${runner(check)}
        ${check.Notes ? html`<p class="quiet">${check.Notes}</p>` : null}
        ${check.Output ? html`<pre tabindex="0" aria-label="Output of ${check.Name}">${check.Output.trimEnd()}</pre>` : null}
      </li>`,
    )}
  </ul>`;
}
