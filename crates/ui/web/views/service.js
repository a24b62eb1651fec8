/** One service: its instances, their checks, and why each instance is returned to clients or left out. */

import { call, isOwnNode, ownDatacenter, path } from "../lib/api.js";
import { attempt, confirmed } from "../lib/ask.js";
import { Filtered, pairs } from "../lib/filtered.js";
import { counted, number } from "../lib/format.js";
import { html, repeat } from "../lib/lit.js";
import { glyphs } from "../lib/icons.js";
import { allTags, copyable, facts, header, icon, mark, tags, urgency, when, worst } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { nothing, partly } from "../lib/view.js";
import { checks, dated } from "./checks.js";
import { serviceHeader, toServices } from "./service_tabs.js";

/**
 * @typedef {import("./checks.js").Check} Check
 * @typedef {import("./changes.js").Entry} Entry
 * @typedef {{ Node: { Node: string, Address: string, Datacenter: string, Meta: Record<string, string> | null },
 *   Service: { ID: string, Service: string, Kind?: string, Tags: string[] | null, Address: string, Port: number,
 *     SocketPath?: string, Meta: Record<string, string> | null, Weights?: { Passing: number, Warning: number },
 *     Proxy?: { DestinationServiceID?: string }, EnableTagOverride?: boolean, Ports?: { Name: string, Port: number, Default: boolean }[] },
 *   Checks: Check[], Returned: boolean, Reasons: string[], Warnings?: string[] }} Instance
 */

/** Instances that are shown at first; more follow on demand. */
const SHOWN = 50;
/** Maximum number of failing instances that start expanded. */
const OPEN_MAX = 5;

/** @param {{ Node: { Node: string }, Service: { ID: string } }} instance */
const idOf = ({ Node, Service }) => `${Node.Node}/${Service.ID}`;

class Service extends Filtered {
  constructor() {
    super();
    this.most = SHOWN;
    /** @type {Map<string, boolean>} which instances the user has opened or closed */
    this.open = new Map();
    /** @type {Map<string, Instance>} by the instance that each serves */
    this.sidecars = new Map();
  }

  get heading() {
    return this.place.parts[0] ?? "";
  }

  get above() {
    return toServices();
  }

  /** Set if the service is imported. It can then only be looked at. */
  get peer() {
    return this.place.query.get("peer");
  }

  get top() {
    return this.peer ? header(html`${this.heading} <span class="kind">from peer ${this.peer}</span>`, null, this.above) : serviceHeader(this.heading, "instances");
  }

  /** How the last instance went, if the timeline ends with that. */
  get removal() {
    const last = /** @type {Entry | undefined} */ (this.data["timeline"]?.Entries.at(-1));
    if (last?.Event !== "removed" || this.filtered.has("timeline")) return null;
    return html`The last one was removed ${when(Date.parse(last.Time))}: ${last.Description}.
      See <a href=${to("services", this.heading, "changes")}>all changes</a>.`;
  }

  start() {
    const { peer } = this;
    this.watch("instances", path("health", "explain", this.heading), { params: { passing: true, peer } });
    this.watchPart("mesh", path("health", "connect", this.heading), { params: { peer } });
    if (!peer) this.watchPart("timeline", path("service-history", this.heading));
    // Consul's address of one instance.
    const [, , node, id] = this.place.parts;
    if (id) this.open.set(`${node}/${id}`, true);
  }

  /** An instance is no healthier than its sidecar. @param {Instance} instance */
  statusOf(instance) {
    return worst([...instance.Checks, ...(this.sidecars.get(idOf(instance))?.Checks ?? [])]);
  }

  loaded() {
    const proxies = /** @type {Instance[]} */ (this.data["mesh"] ?? []);
    this.sidecars = new Map(proxies.map((proxy) => [`${proxy.Node.Node}/${proxy.Service.Proxy?.DestinationServiceID}`, proxy]));
    const instances = /** @type {Instance[]} */ (this.data["instances"] ?? []);
    instances.sort((one, other) => urgency(this.statusOf(one), this.statusOf(other)));
    void dated(instances.slice(0, SHOWN).flatMap((instance) => instance.Checks), () => this.update());
  }

  /** Local services must be changed through the agent, or it would register them again. @param {Instance} instance */
  isHere({ Node }) {
    return isOwnNode(Node.Node);
  }

  /** @param {Instance} instance */
  async deregister(instance) {
    const { Node, Service, Checks } = instance;
    const isAlive = Checks.some((check) => check.CheckID === "serfHealth" && check.Status === "passing");
    const reachesAgent = this.isHere(instance) || (isAlive && this.place.datacenter === ownDatacenter);
    const done = await confirmed(
      {
        title: `Deregister ${Service.ID}?`,
        body: html`<p>
          Clients no longer find this instance on <b>${Node.Node}</b>.
          ${reachesAgent ? null : "If its agent still has the service, the agent registers it again."}
        </p>`,
        action: "Deregister",
        isDangerous: true,
        done: `${Service.ID} is deregistered.`,
      },
      () =>
        reachesAgent
          ? call(path("agent", "service", "deregister", Service.ID), { method: "PUT", params: { anywhere: true, node: Node.Node } })
          : call(path("catalog", "deregister"), { method: "PUT", body: { Node: Node.Node, ServiceID: Service.ID } }),
    );
    if (done) this.refresh();
  }

  /** @param {Instance} instance @param {boolean} isOn */
  async maintain({ Service }, isOn) {
    const act = (/** @type {FormData | null} */ form) =>
      call(path("agent", "service", "maintenance", Service.ID), {
        method: "PUT",
        params: { enable: String(isOn), reason: String(form?.get("reason") ?? ""), dc: null },
      });
    if (!isOn) {
      await attempt(`${Service.ID} is back.`, () => act(null));
      return;
    }
    await confirmed(
      {
        title: `Put ${Service.ID} into maintenance mode?`,
        body: html`<p>Clients no longer get this instance.</p>
          <label>Reason <input name="reason" autocomplete="off" /></label>`,
        action: "Turn on",
        done: `${Service.ID} is in maintenance mode.`,
      },
      act,
    );
  }

  content() {
    const all = /** @type {Instance[]} */ (this.data["instances"]);
    const texts = (/** @type {Instance} */ instance) => {
      const { Node, Service } = instance;
      return [Service.ID, Node.Node, address(instance), ...(Service.Tags ?? []), ...pairs(Service.Meta)];
    };
    const status = (/** @type {Instance} */ instance) => this.statusOf(instance);
    const found = this.matching(all, texts, status);
    const returned = all.filter((instance) => instance.Returned).length;
    if (!all.length) {
      return html`${this.top}
      ${nothing({
        what: "instances",
        permission: `node:read and service:read on ${this.heading}`,
        // Without a token, an empty list counts as filtered.
        isFiltered: this.filtered.has("instances") && !this.removal,
        hint: this.peer ? "The peer exports no instance of this service." : (this.removal ?? "No agent has registered this service."),
      })}`;
    }
    const shown = found.slice(0, this.most);
    const proxies = /** @type {Instance[]} */ (this.data["mesh"] ?? []);
    const reachable = proxies.filter(({ Checks }) => Checks.every((check) => check.Status !== "critical")).length;
    return html`
      ${this.top}
      <p class="lead">
        Clients that ask for healthy instances get <b class=${returned ? "" : "critical"}>${number(returned)}</b> of
        ${counted(all.length, "instance")}.
        ${proxies.length
          ? html`Through the mesh, they reach <b class=${reachable ? "" : "critical"}>${number(reachable)}</b> of ${counted(proxies.length, "proxy", "proxies")}.`
          : null}
      </p>
      ${this.bar("Instance, node, address, tag or metadata", all.map(status))}
      ${this.filtered.has("instances") ? partly("service:read", "node:read") : null}
      ${shown.length
        ? html`<div class="panel instances">${repeat(shown, idOf, (instance, at) => this.item(instance, at))}</div>`
        : nothing({ what: "instances", isSearch: true })}
      ${found.length > shown.length
        ? html`<p class="center">
            <button type="button" @click=${() => ((this.most *= 4), this.update())}>
              Show more of ${counted(found.length, "instance")}
            </button>
          </p>`
        : null}
    `;
  }

  /** @param {Instance} instance @param {number} at */
  item(instance, at) {
    const { Node, Service } = instance;
    const id = idOf(instance);
    const isOpen = this.open.get(id) ?? ((!instance.Returned || this.statusOf(instance) === "critical") && at < OPEN_MAX);
    const toggle = () => {
      this.open.set(id, !isOpen);
      this.update();
    };
    return html`
      <article data-instance=${Service.ID}>
        <header class="line">
          <button type="button" class="opener" aria-expanded=${String(isOpen)} aria-label="Details of ${Service.ID}" @click=${toggle}>
            ${glyphs.more}
          </button>
          ${mark(this.statusOf(instance))}
          <h2 title=${Service.ID}>${Service.ID}</h2>
          ${this.peer ? html`<span class="node">${Node.Node}</span>` : html`<a href=${to("nodes", Node.Node)} class="node" title=${Node.Node}>${Node.Node}</a>`}
          ${copyable(address(instance))} ${tags(Service.Tags, 1)}
          <span class=${instance.Returned ? "why" : "why out"}>
            ${instance.Returned ? "Returned: " : "Left out: "}${instance.Reasons.join("; ")}${this.exception(instance)}
          </span>
        </header>
        ${instance.Warnings?.map((text) => html`<p class="note warning">${icon("warning")} <span>${text}</span></p>`)}
        ${isOpen ? this.details(instance) : null}
      </article>
    `;
  }

  /** Where DNS or the mesh decide otherwise than a query for passing instances. @param {Instance} instance */
  exception(instance) {
    const own = worst(instance.Checks);
    if (own === "warning") return ". DNS returns it, unless only_passing is set";
    const sidecar = worst(this.sidecars.get(idOf(instance))?.Checks ?? []);
    const isOut = own === "passing" && (sidecar === "critical" || sidecar === "maintenance");
    return isOut ? html`. <span class="critical">The mesh leaves it out: its sidecar is ${sidecar === "critical" ? sidecar : "in maintenance mode"}</span>` : null;
  }

  /** @param {Instance} instance */
  details(instance) {
    const { Service, Checks } = instance;
    const sidecar = this.sidecars.get(idOf(instance));
    const entries = /** @type {Entry[]} */ (this.data["timeline"]?.Entries ?? []).filter(({ ServiceID }) => ServiceID === Service.ID);
    return html`<div class="details">
      ${allTags(Service.Tags)} ${checks(Checks, entries)}
      ${sidecar ? html`<h3>Sidecar ${sidecar.Service.ID}</h3> ${checks(sidecar.Checks.filter((check) => check.ServiceID))}` : null}
      ${facts(Service.Meta)}
      ${this.peer ? null : this.actions(instance)}
    </div>`;
  }

  /** @param {Instance} instance */
  actions(instance) {
    const isMaintained = instance.Checks.some((check) => check.CheckID.startsWith("_service_maintenance"));
    return html`<div class="actions">
      ${this.isHere(instance)
        ? html`<button type="button" @click=${() => this.maintain(instance, !isMaintained)}>${isMaintained ? "End maintenance" : "Maintenance mode…"}</button>`
        : null}
      <button type="button" class="danger" @click=${() => this.deregister(instance)}>Deregister…</button>
    </div>`;
  }
}

/** Where clients reach an instance. @param {Pick<Instance, "Node" | "Service">} instance */
export function address({ Node, Service }) {
  if (Service.SocketPath) return Service.SocketPath;
  const host = Service.Address || Node.Address;
  const port = Service.Port || Service.Ports?.find((named) => named.Default)?.Port;
  if (!port) return host;
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

customElements.define("service-view", Service);
