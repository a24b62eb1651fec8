/** The clusters that this one is peered with. */

import { call, path } from "../lib/api.js";
import { ask, confirmed } from "../lib/ask.js";
import { html } from "../lib/lit.js";
import { allTags, badge, copyable, header, table, when } from "../lib/parts.js";
import { View, nothing } from "../lib/view.js";

/**
 * @typedef {{ Name: string, State: string, PeerServerAddresses?: string[],
 *   StreamStatus: { ImportedServices: string[] | null, ExportedServices: string[] | null, LastHeartbeat: string | null } }} Peering
 */

const EVERY_MS = 3000;
/** @type {Record<string, string>} */
const HEALTH = { ACTIVE: "passing", FAILING: "critical", TERMINATED: "critical" };

class Peers extends View {
  get heading() {
    return "Peers";
  }

  start() {
    this.watch("peers", path("peerings"), { everyMs: EVERY_MS });
  }

  async add() {
    const body = html`<label>Name of the peer <input name="name" required autocomplete="off" /></label>
      <label>Token from the other cluster <input name="token" type="password" autocomplete="off" placeholder="Leave it empty to create one" /></label>`;
    let created = "";
    await confirmed({ title: "Add a peer", body, action: "Add", done: "The peer is added." }, async (form) => {
      const [PeerName, PeeringToken] = [String(form.get("name")), String(form.get("token")).trim()];
      if (PeeringToken) await call(path("peering", "establish"), { method: "POST", body: { PeerName, PeeringToken } });
      else created = (await call(path("peering", "token"), { method: "POST", body: { PeerName } })).data.PeeringToken;
    });
    this.refresh();
    const token = html`<p>Add this cluster as a peer of the other one, with this secret token:</p> ${copyable(created, "Copy the token")}`;
    if (created) await ask({ title: "Peering token", body: token, action: "Close", isNotice: true });
  }

  /** @param {Peering} peering */
  async discard({ Name }) {
    const body = html`<p>Its services are removed here, and traffic between the clusters stops.</p>`;
    const question = { title: `Delete the peer ${Name}?`, body, action: "Delete", isDangerous: true, done: `${Name} is deleted.` };
    await confirmed(question, () => call(path("peering", Name), { method: "DELETE" }));
    this.refresh();
  }

  content() {
    const peers = /** @type {Peering[]} */ (this.data["peers"] ?? []);
    const cells = (/** @type {Peering} */ peering) => {
      const { Name, State, StreamStatus } = peering;
      return [
        html`<b>${Name}</b>`,
        badge(HEALTH[State] ?? "unknown", State.toLowerCase()),
        StreamStatus.LastHeartbeat ? when(Date.parse(StreamStatus.LastHeartbeat)) : "never",
        allTags(StreamStatus.ImportedServices),
        allTags(StreamStatus.ExportedServices),
        html`<button type="button" class="danger" aria-label="Delete ${Name}" @click=${() => this.discard(peering)}>Delete…</button>`,
      ];
    };
    return html`${header(this.heading, html`<button type="button" class="main" @click=${() => this.add()}>Add a peer…</button>`)}
    ${peers.length
      ? table(["Peer", "State", "Last heartbeat", "Imports", "Exports", "Actions"], peers, (peering) => peering.Name, cells)
      : nothing({ what: "peers", hint: "Peers are other clusters that share chosen services with this one." })}`;
  }
}

customElements.define("peers-view", Peers);
