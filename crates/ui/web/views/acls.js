/** Lists of tokens, policies, roles, auth methods and binding rules. */

import { path } from "../lib/api.js";
import { Filtered } from "../lib/filtered.js";
import { html } from "../lib/lit.js";
import { header, shortId, tabs, tags } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { rows } from "../lib/rows.js";
import { nothing, partly } from "../lib/view.js";

/** @typedef {Record<string, any>} Row */

/**
 * The kinds of ACL objects: how each is named, listed and identified.
 * @type {Record<string, { title: string, one: string, list: string[], item: string, id: string, hint: string, about: (row: Row) => unknown }>}
 */
export const KINDS = {
  tokens: {
    title: "Tokens",
    one: "token",
    list: ["acl", "tokens"],
    item: "token",
    hint: "Requests carry tokens; what a token may do stands in its policies.",
    id: "AccessorID",
    about: (row) => html`${tags(links(row))} <span class="quiet cut">${shortId(row["AccessorID"])} ${row["Local"] ? "only in this datacenter" : ""}</span>`,
  },
  policies: {
    title: "Policies",
    one: "policy",
    list: ["acl", "policies"],
    item: "policy",
    hint: "Policies hold the rules of tokens and roles.",
    id: "ID",
    about: (row) => html`<span class="quiet cut">${row["Description"]}</span><span></span>`,
  },
  roles: {
    title: "Roles",
    one: "role",
    list: ["acl", "roles"],
    item: "role",
    hint: "Roles are policies that many tokens share.",
    id: "ID",
    about: (row) => html`${tags(links(row))} <span class="quiet cut">${row["Description"]}</span>`,
  },
  "auth-methods": {
    title: "Auth methods",
    one: "auth method",
    list: ["acl", "auth-methods"],
    item: "auth-method",
    hint: "Auth methods let people and programs log in with tokens of another system.",
    id: "Name",
    about: (row) => html`<span class="kind">${row["Type"]}</span> <span class="quiet cut">${row["Description"]}</span>`,
  },
  "binding-rules": {
    title: "Binding rules",
    one: "binding rule",
    list: ["acl", "binding-rules"],
    item: "binding-rule",
    hint: "Binding rules say what a login by an auth method may do.",
    id: "ID",
    about: (row) =>
      html`<span class="cut">${row["AuthMethod"]} → ${row["BindType"]} <b>${row["BindName"]}</b></span>
        <code class="quiet cut">${row["Selector"] ? `if ${row["Selector"]}` : ""}</code>`,
  },
};

/** Everything that gives a token or role its permissions. @param {Row} row @returns {string[]} */
const links = (row) => [
  ...(row["Policies"] ?? []).map((/** @type {Row} */ link) => link["Name"]),
  ...(row["Roles"] ?? []).map((/** @type {Row} */ link) => `role ${link["Name"]}`),
  ...identities(row),
];

/** The permissions of a token or role that do not come from a linked policy. @param {Row} row @returns {string[]} */
const identities = (row) => [
  ...(row["ServiceIdentities"] ?? []).map((/** @type {Row} */ link) => `service ${link["ServiceName"]}`),
  ...(row["NodeIdentities"] ?? []).map((/** @type {Row} */ link) => `node ${link["NodeName"]}`),
  ...(row["TemplatedPolicies"] ?? []).map((/** @type {Row} */ link) => link["TemplateName"]),
  ...(row["Legacy"] ? ["legacy rules"] : []),
];

/** An object's display name. @param {Row} row */
export const nameOf = (row) => row["Name"] || row["Description"] || row["ID"] || row["AccessorID"] || "";

class Acls extends Filtered {
  get kind() {
    const asked = this.place.parts[0] ?? "";
    return Object.hasOwn(KINDS, asked) ? asked : "tokens";
  }

  get heading() {
    return KINDS[this.kind]?.title ?? "";
  }

  start() {
    this.watch("rows", path(...(KINDS[this.kind]?.list ?? [])), { everyMs: 5000 });
  }

  content() {
    const kind = /** @type {typeof KINDS[string]} */ (KINDS[this.kind]);
    const all = /** @type {Row[]} */ (this.data["rows"] ?? []);
    const found = this.matching(all, (row) => [nameOf(row), row["Description"], row[kind.id], ...links(row)]);
    return html`
      ${header("Access control", html`<a class="button main" href=${to("acls", this.kind, "new")}>New ${kind.one}</a>`)}
      ${tabs("Access control", Object.entries(KINDS).map(([name, { title }]) => [to("acls", name), title, name === this.kind]))}
      ${all.length ? this.bar("Name, description or id") : null}
      ${this.filtered.has("rows") && all.length ? partly("acl:read") : null}
      ${found.length
        ? rows(found, (row) => row[kind.id], (row) => this.row(kind, row), kind.title, "acls")
        : nothing({ what: kind.title.toLowerCase(), isSearch: this.isNarrowed && all.length > 0, hint: kind.hint })}
    `;
  }

  /** @param {typeof KINDS[string]} kind @param {Row} row */
  row(kind, row) {
    return html`<span class="main"><a class="name" href=${to("acls", this.kind, row[kind.id])}>${nameOf(row)}</a></span>
      ${kind.about(row)}`;
  }
}

customElements.define("acls-view", Acls);
