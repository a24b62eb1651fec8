/** Is anything wrong? Each subject is read by itself, so a token sees those that it may. */

import { hasAcls, path } from "../lib/api.js";
import { counted } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, header, mark, urgency, when } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View } from "../lib/view.js";
import { ofAgent, ofRoots, watchCertificates } from "./certificates.js";
import { status as statusOfNode } from "./nodes.js";
import { version } from "./servers.js";
import { status as statusOfService } from "./services.js";

/**
 * @typedef {Record<string, any>} Row
 * @typedef {[status: string, text: unknown]} Finding
 */

const EVERY_MS = 5000;
const NAMED_MAX = 8;

/** @param {string} section @param {string} noun @param {[string, string][]} rows name and status @param {boolean} isFiltered @returns {Finding} */
function health(section, noun, rows, isFiltered) {
  const failing = rows.filter(([, status]) => status === "critical" || status === "warning").sort(([, one], [, other]) => urgency(one, other));
  const hidden = isFiltered ? " Your token does not see all of them." : "";
  if (!failing.length) return [isFiltered ? "unknown" : "passing", `None of ${counted(rows.length, noun)} has a failing check.${hidden}`];
  const links = failing.slice(0, NAMED_MAX).map(([name], at) => html`${at ? ", " : ""}<a href=${to(section, name)}>${name}</a>`);
  return [failing[0]?.[1] ?? "", html`${failing.length} of ${counted(rows.length, noun)} with failing checks: ${links}${failing.length > NAMED_MAX ? " …" : "."}${hidden}`];
}

/** @param {Row} state @returns {Finding} */
function servers({ Servers, FailureTolerance }) {
  const all = /** @type {Row[]} */ (Object.values(Servers ?? {}));
  const names = (/** @type {(server: Row) => unknown} */ test) => all.filter(test).map((server) => server["Name"]).join(", ");
  const [sick, diverged] = [names((server) => !server["Healthy"]), names((server) => server["Curule"]?.StateDigest?.Differences.length)];
  if (diverged) return ["critical", `Other data than the rest: ${diverged}.`];
  if (sick) return ["critical", `Not healthy: ${sick}. ${counted(FailureTolerance, "more server")} can fail.`];
  return ["passing", `${counted(all.length, "healthy server")}; ${FailureTolerance || "none"} can fail without an outage.`];
}

/** @param {Row} state @returns {Finding} */
function versions({ Servers }) {
  const all = [...new Set(Object.values(Servers ?? {}).map(version))].sort();
  return all.length > 1 ? ["warning", `The servers run different versions: ${all.join("; ")}.`] : ["passing", `All servers run ${all[0]}.`];
}

/** @param {Row} state @returns {Finding} */
function replication({ Enabled, InSync, SourceDatacenter, LastErrorMessage }) {
  if (!Enabled) return ["passing", "This datacenter copies no ACLs from another one."];
  return InSync ? ["passing", `In sync with ${SourceDatacenter}.`] : ["critical", `Not in sync with ${SourceDatacenter}. ${LastErrorMessage ?? ""}`];
}

/** @param {import("./certificates.js").Certificate[]} all @returns {Finding} */
function certificates(all) {
  const [first] = all.filter(({ status }) => status !== "unknown").sort((one, other) => urgency(one.status, other.status) || one.expires - other.expires);
  return first ? [first.status, html`${first.name} expires ${when(first.expires)}.`] : ["unknown", "There are none."];
}

/** @param {import("./snapshots.js").Destination[]} all @returns {Finding} */
function backups(all) {
  const failed = all.find(({ LastError }) => LastError);
  if (failed) return ["critical", `${failed.Target}: ${failed.LastError}`];
  if (!all.length || all.some(({ Last }) => !Last)) return ["unknown", all.length ? "The first one is being made." : "The servers make no scheduled backups."];
  return ["passing", html`The last one was made ${when(Math.min(...all.map(({ Last }) => Date.parse(Last?.Time ?? ""))))}.`];
}

class Overview extends View {
  get heading() {
    return "Overview";
  }

  start() {
    this.watchPart("services", path("health", "summary", "services"));
    this.watchPart("nodes", path("health", "summary", "nodes"));
    this.watchPart("servers", path("operator", "autopilot", "state"), { everyMs: EVERY_MS });
    this.watchPart("backups", path("operator", "backups"), { everyMs: EVERY_MS });
    if (hasAcls) this.watchPart("replication", path("acl", "replication"), { everyMs: EVERY_MS });
    watchCertificates(this);
  }

  /** @param {string} name of a part @param {(data: any) => Finding} judge @returns {Finding} */
  finding(name, judge) {
    const error = this.parts.get(name)?.error;
    // A missing permission is not a fault of the cluster, and older servers cannot report backups.
    if (error) return [error.isForbidden || name === "backups" ? "unknown" : "critical", this.shownPart(name, () => null)];
    return name in this.data ? judge(this.data[name]) : ["unknown", "Loading…"];
  }

  content() {
    const { data, filtered } = this;
    const known = [...(data["roots"] ? ofRoots(data["roots"]) : []), ...(data["metrics"] ? ofAgent(data["metrics"]) : [])];
    const ofServices = (/** @type {any[]} */ all) => health("services", "service", all.map((one) => [one.Name, statusOfService(one)]), filtered.has("services"));
    const ofNodes = (/** @type {any[]} */ all) => health("nodes", "node", all.map((one) => [one.Node, statusOfNode(one)]), filtered.has("nodes"));
    /** @type {[string, string, Finding][]} */
    const subjects = [
      ["Services", "services", this.finding("services", ofServices)],
      ["Nodes", "nodes", this.finding("nodes", ofNodes)],
      ["Servers", "servers", this.finding("servers", servers)],
      ["Versions", "servers", this.finding("servers", versions)],
      ["Certificates", "certificates", certificates(known)],
      ["Backups", "snapshots", this.finding("backups", backups)],
    ];
    if (hasAcls) subjects.splice(4, 0, ["Replication", "acls", this.finding("replication", replication)]);
    const [worst = ""] = subjects.map(([, , [status]]) => status).sort(urgency);
    const verdict = { critical: "Something is wrong", warning: "Something needs attention", passing: "All is well" }[worst] ?? "No problem in what is known";
    return html`${header(html`Overview ${badge(worst, verdict)}`)}
      <ul class="panel overview">
        ${subjects.map(
          ([title, section, [status, text]]) => html`<li class="padded">${mark(status)} <a class="name" href=${to(section)}>${title}</a> <div>${text}</div></li>`,
        )}
      </ul>`;
  }
}

customElements.define("overview-view", Overview);
