/** Is anything wrong? `doctor` judges the cluster, and health checks judge the services and nodes. */

import { path } from "../lib/api.js";
import { counted } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { badge, header, mark, urgency, when } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View } from "../lib/view.js";
import { status as statusOfNode } from "./nodes.js";
import { status as statusOfService } from "./services.js";

/**
 * @typedef {[status: string, text: unknown]} Line
 * @typedef {{ Status: string,
 *   Findings: { Code: string, Severity: string, Node: string, Summary: string, Cause: string, Remedy: string, Manual: string }[],
 *   Unchecked: { Node: string, Subject: string, Reason: string }[],
 *   Backups: { Target: string, AgeSeconds: number | null }[] }} Report
 */

/** Each report calls all servers. */
const EVERY_MS = 5000;
const NAMED_MAX = 8;

/** @param {string} section @param {string} noun @param {[string, string][]} rows name and status @param {boolean} isFiltered @returns {Line} */
function health(section, noun, rows, isFiltered) {
  const failing = rows.filter(([, status]) => status === "critical" || status === "warning").sort(([, one], [, other]) => urgency(one, other));
  const hidden = isFiltered ? " Your token does not see all of them." : "";
  if (!failing.length) return [isFiltered ? "unknown" : "passing", `None of ${counted(rows.length, noun)} has a failing check.${hidden}`];
  const links = failing.slice(0, NAMED_MAX).map(([name], at) => html`${at ? ", " : ""}<a href=${to(section, name)}>${name}</a>`);
  return [failing[0]?.[1] ?? "", html`${failing.length} of ${counted(rows.length, noun)} with failing checks: ${links}${failing.length > NAMED_MAX ? " …" : "."}${hidden}`];
}

/** @param {{ Healthy: boolean, Servers: Record<string, { Healthy: boolean }> | null, FailureTolerance: number }} state @returns {Line} */
function servers({ Healthy, Servers, FailureTolerance }) {
  const all = Object.values(Servers ?? {});
  const healthy = counted(all.filter((server) => server.Healthy).length, "healthy server");
  return [Healthy ? "passing" : "warning", `${healthy}${Healthy ? "" : ` of ${all.length}`}; ${FailureTolerance || "none"} can fail without an outage.`];
}

/** @param {Report} report @returns {Line} */
function cluster({ Status, Findings, Unchecked, Backups }) {
  const backups = Backups.map(({ Target, AgeSeconds }) =>
    AgeSeconds === null ? null : html` The last good backup in ${Target} was made ${when(Date.now() - AgeSeconds * 1000)}.`);
  const found = Findings.length ? `has ${counted(Findings.length, "finding")}` : "has found nothing";
  return [Status === "ok" ? "passing" : Status, html`<code>doctor</code> ${found}${Unchecked.length ? ", and could not check everything" : ""}.${backups}`];
}

/** @param {string} status @param {unknown} title @param {unknown} text */
const row = (status, title, text) => html`<li class="padded">${mark(status)} ${title} <div>${text}</div></li>`;

/**
 * A table or a command keeps its lines.
 * @param {string} text
 */
const laidOut = (text) => (text.includes("\n") ? html`<pre>${text}</pre>` : text);

/** @param {Report} report */
const details = ({ Findings, Unchecked }) => [
  Findings.map(({ Code, Severity, Node, Summary, Cause, Remedy, Manual }) =>
    row(Severity, html`<span>${Node || "Datacenter"}</span>`, html`<div><b>${Summary}:</b> ${laidOut(Cause)}</div> <div>${laidOut(Remedy)}</div> <p class="quiet">${Code}, ${Manual}</p>`)),
  Unchecked.map(({ Node, Subject, Reason }) => row("unknown", html`<span>${Node || "Datacenter"}</span>`, html`<b>Not checked:</b> ${Subject}: ${Reason}`)),
];

class Overview extends View {
  get heading() {
    return "Overview";
  }

  start() {
    this.watchPart("services", path("health", "summary", "services"));
    this.watchPart("nodes", path("health", "summary", "nodes"));
    this.watchPart("servers", path("operator", "autopilot", "state"), { everyMs: EVERY_MS });
    this.watchPart("doctor", path("operator", "doctor"), { everyMs: EVERY_MS });
  }

  /** @param {string} name of a part @param {(data: any) => Line} describe @returns {Line} */
  line(name, describe) {
    const error = this.parts.get(name)?.error;
    // A missing permission is not a fault of the cluster.
    if (error) return [error.isForbidden ? "unknown" : "critical", this.shownPart(name, () => null)];
    if (!(name in this.data)) return ["unknown", "Loading…"];
    const [status, text] = describe(this.data[name]);
    return this.doubt ? [status === "passing" ? "unknown" : status, html`Last known: ${text}`] : [status, text];
  }

  content() {
    const { data, filtered } = this;
    const ofServices = (/** @type {any[]} */ all) => health("services", "service", all.map((one) => [one.Name, statusOfService(one)]), filtered.has("services"));
    const ofNodes = (/** @type {any[]} */ all) => health("nodes", "node", all.map((one) => [one.Node, statusOfNode(one)]), filtered.has("nodes"));
    /** @type {[string, string, Line][]} */
    const subjects = [
      ["Services", "services", this.line("services", ofServices)],
      ["Nodes", "nodes", this.line("nodes", ofNodes)],
      ["Servers", "servers", this.line("servers", servers)],
      ["Cluster", "", this.line("doctor", cluster)],
    ];
    const [worst = ""] = this.doubt ? ["critical"] : subjects.map(([, , [status]]) => status).sort(urgency);
    const verdict = { critical: "Something is wrong", warning: "Something needs attention", passing: "All is well" }[worst] ?? "Not everything is known";
    const name = (/** @type {string} */ title, /** @type {string} */ section) => (section ? html`<a class="name" href=${to(section)}>${title}</a>` : html`<b>${title}</b>`);
    return html`${header(html`Overview ${badge(worst, verdict)}`)}
      <ul class="panel overview">
        ${subjects.map(([title, section, [status, text]]) => row(status, name(title, section), text))}
        ${data["doctor"] && !this.parts.get("doctor")?.error ? details(data["doctor"]) : null}
      </ul>`;
  }
}

customElements.define("overview-view", Overview);
