/** The application shell: navigation, login, keyboard shortcuts and routing. */

import { ApiError, base, borrowToken, call, dropToken, hasAcls, isMigrating, ownDatacenter, path, token, useDatacenter } from "./lib/api.js";
import { ask, attempt, report } from "./lib/ask.js";
import { redirectOf } from "./lib/bookmarks.js";
import { glyphs } from "./lib/icons.js";
import { current, html, live, render, repeat } from "./lib/lit.js";
import { Live } from "./lib/live.js";
import { readToShow } from "./lib/probe.js";
import { go, here, start, to } from "./lib/router.js";
import { beginSignOn, endSignOn, finishSignOn, isSignOnCallback, signOnMethods } from "./lib/sign_on.js";
import "./views/acl.js";
import "./views/acls.js";
import "./views/audit.js";
import "./views/certificates.js";
import "./views/changes.js";
import "./views/config_entries.js";
import "./views/config_entry.js";
import "./views/events.js";
import "./views/gateways.js";
import "./views/history.js";
import "./views/intention.js";
import "./views/intentions.js";
import "./views/key.js";
import "./views/keys.js";
import "./views/logs.js";
import "./views/migration.js";
import "./views/node.js";
import "./views/nodes.js";
import "./views/overview.js";
import "./views/peers.js";
import "./views/queries.js";
import "./views/retentions.js";
import "./views/routing.js";
import "./views/servers.js";
import "./views/service.js";
import "./views/services.js";
import "./views/sessions.js";
import "./views/snapshots.js";
import "./views/topology.js";
import "./views/unknown.js";
import { KINDS } from "./views/acls.js";
import { keyOf, toKey } from "./views/keys.js";

/** @typedef {import("./lib/router.js").Place} Place */
/** @typedef {import("./lib/view.js").View} View */
/** @typedef {{ address: keyof typeof glyphs, title: string, key: string }} Section */

/** Only a server that takes part in a live migration has this section. @type {Section[]} */
const MIGRATION = isMigrating ? [{ address: "migration", title: "Migration", key: "m" }] : [];

/** The parts of the UI: address, name, and the key that goes there after `g`. @type {[string, Section[]][]} */
const GROUPS = [
  [
    "Catalog",
    [
      { address: "overview", title: "Overview", key: "v" },
      { address: "services", title: "Services", key: "s" },
      { address: "nodes", title: "Nodes", key: "n" },
      { address: "queries", title: "Prepared queries", key: "q" },
    ],
  ],
  [
    "Mesh",
    [
      { address: "intentions", title: "Intentions", key: "i" },
      { address: "config", title: "Config entries", key: "c" },
      { address: "gateways", title: "Gateways", key: "w" },
      { address: "peers", title: "Peers", key: "p" },
      { address: "certificates", title: "Certificates", key: "t" },
    ],
  ],
  [
    "State",
    [
      { address: "kv", title: "Keys", key: "k" },
      { address: "history", title: "Key history", key: "h" },
      { address: "sessions", title: "Sessions and locks", key: "l" },
      { address: "events", title: "Events", key: "e" },
    ],
  ],
  [
    "Operation",
    [
      { address: "servers", title: "Servers", key: "r" },
      ...MIGRATION,
      { address: "logs", title: "Agent log", key: "o" },
      { address: "audit", title: "Audit log", key: "u" },
      { address: "snapshots", title: "Snapshots", key: "b" },
      { address: "acls", title: "Access control", key: "a" },
    ],
  ],
];
const SECTIONS = GROUPS.flatMap(([, sections]) => sections);

/** The view element for a route. @param {Place} place */
function viewOf(place) {
  const [one = "", page = ""] = place.parts;
  switch (place.section) {
    case "services":
      if (["changes", "topology", "intentions", "routing"].includes(page)) return `${page}-view`;
      // The others are pages of Consul's UI.
      if (!["", "instances", "tags", "upstreams", "services"].includes(page)) return "unknown-view";
      return one ? "service-view" : "services-view";
    case "intentions":
      return ["new", "edit"].includes(one) ? "intention-view" : one ? "unknown-view" : "intentions-view";
    case "config":
      return page ? "config-entry-view" : "config-view";
    case "nodes":
      return one ? "node-view" : "nodes-view";
    case "kv":
      return keyOf(place) && !keyOf(place).endsWith("/") ? "key-view" : "keys-view";
    case "history":
      return place.query.has("key") || place.query.has("prefix") ? "history-view" : "retentions-view";
    case "acls":
      if (one && !Object.hasOwn(KINDS, one)) return "unknown-view";
      return page ? "acl-view" : "acls-view";
    default:
      return SECTIONS.some(({ address }) => address === place.section) ? `${place.section}-view` : "unknown-view";
  }
}

const main = /** @type {HTMLElement} */ (document.getElementById("view"));
const shell = /** @type {HTMLElement} */ (document.getElementById("shell"));
const DATACENTERS_EVERY_MS = 60_000;
let datacenters = [ownDatacenter];
let isMenuOpen = false;
/** The logged-in user's name; `null` if logged out, "off" if ACLs are disabled. @type {string | null | "off"} */
let user = hasAcls ? null : "off";
let accessor = "";

/** @param {{ isFirst?: boolean }} [how] */
function show({ isFirst = false } = {}) {
  const place = here();
  if (!place.section) {
    // Consul's UI has its settings outside of the datacenters. This one has none.
    const datacenter = ["", "settings"].includes(place.datacenter) ? ownDatacenter : place.datacenter;
    go(`${base.pathname}${encodeURIComponent(datacenter)}/services`, { replace: true });
    return;
  }
  const other = redirectOf(place);
  if (other) {
    go(other, { replace: true });
    return;
  }
  useDatacenter(place.datacenter === ownDatacenter ? "" : place.datacenter);
  isMenuOpen = false;
  const view = /** @type {View} */ (document.createElement(viewOf(place)));
  view.place = place;
  main.replaceChildren(view);
  // Move the focus, so that screen readers do not stay on a removed link.
  if (!isFirst) main.focus({ preventScroll: true });
  frame();
}

function frame() {
  const { section, datacenter } = here();
  const link = (/** @type {Section} */ { address, title }) =>
    html`<a href=${to(address)} aria-current=${current(address === section)}>${glyphs[address]} ${title}</a>`;
  render(
    html`<aside class=${isMenuOpen ? "open" : ""}>
      <div class="brand">
        <a href=${to("services")}><img src=${new URL("icon.svg", import.meta.url).href} alt="" width="20" height="20" /> Curule</a>
        <button type="button" class="menu" aria-expanded=${String(isMenuOpen)} @click=${toggleMenu}>${glyphs.menu} Menu</button>
      </div>
      ${datacenters.length > 1
        ? html`<label class="datacenter">
            <span class="unseen">Datacenter</span>
            <select @change=${changeDatacenter}>
              ${repeat(new Set([...datacenters, datacenter]), String, (name) => html`<option .selected=${live(name === datacenter)}>${name}</option>`)}
            </select>
          </label>`
        : html`<p class="datacenter" title="Datacenter">${datacenter}</p>`}
      <nav aria-label="Main">
        ${GROUPS.map(([title, sections]) => html`<p>${title}</p>${sections.map(link)}`)}
      </nav>
      <div class="foot">
        ${identity()}
        <button type="button" class="link" @click=${help}>Keyboard <kbd>?</kbd></button>
      </div>
    </aside>`,
    shell,
  );
}

function identity() {
  if (user === "off") return html`<a class="quiet" href=${to("acls")}>Access control is off</a>`;
  if (!token.value) return html`<button type="button" @click=${login}>Log in</button>`;
  return html`<p class="user" title=${user}>${user}</p>
    <button type="button" class="link" @click=${login}>Change token</button>
    <button type="button" class="link" @click=${logout}>Log out</button>`;
}

function toggleMenu() {
  isMenuOpen = !isMenuOpen;
  frame();
}

/** @param {Event} event */
function changeDatacenter(event) {
  const name = /** @type {HTMLSelectElement} */ (event.target).value;
  const { section } = here();
  go(`${base.pathname}${encodeURIComponent(name)}/${encodeURIComponent(section)}`);
}

/** Finds out who is logged in. */
async function identify() {
  if (user === "off" || !token.value) return;
  try {
    const { data } = await readToShow(path("acl", "token", "self"), { params: { dc: null } });
    user = data.Description || data.AccessorID;
    accessor = data.AccessorID;
  } catch {
    // Views say what is wrong with the token.
    user = null;
  }
  frame();
}

/** Asks for a token, or exchanges the token of an auth method for one. */
async function login() {
  /** @param {import("./lib/sign_on.js").Method} method */
  const offer = ({ Name, DisplayName }) =>
    html`<button type="button" @click=${(/** @type {Event} */ event) => leaveFor(Name, event)}>Continue with ${DisplayName || Name}</button>`;
  const offered = await signOnMethods();
  const form = await ask({
    title: "Log in",
    body: html`
      ${offered.length ? html`<div class="bar">${offered.map(offer)}</div>` : null}
      <label>Token <input name="token" type="password" autocomplete="off" autofocus placeholder="The token's secret id" /></label>
      <details>
        <summary>Log in with an auth method</summary>
        <label>Auth method <input name="method" autocomplete="off" /></label>
        <label>Bearer token <input name="bearer" type="password" autocomplete="off" /></label>
      </details>
      <label class="line"><input type="checkbox" name="remember" /> Remember in this browser, not only in this tab</label>
    `,
    action: "Log in",
  });
  if (!form) return;
  const remember = form.has("remember");
  await attempt("You are logged in.", async () => {
    let secret = String(form.get("token") ?? "").trim();
    if (form.get("method")) {
      const body = { AuthMethod: form.get("method"), BearerToken: form.get("bearer") };
      secret = (await call(path("acl", "login"), { method: "POST", body })).data.SecretID;
    }
    if (!secret) throw new Error("Enter a token, or an auth method with a bearer token.");
    const before = { value: token.value, isRemembered: token.isRemembered };
    token.set(secret, remember);
    try {
      await readToShow(path("acl", "token", "self"));
    } catch (error) {
      token.clear();
      if (before.value) token.set(before.value, before.isRemembered);
      throw error instanceof ApiError && error.status === 403 ? new Error("This token does not exist or has expired.") : error;
    }
  });
  await identify();
  show();
}

/** Goes to the provider of an auth method. @param {string} method @param {Event} event a click in the login dialog */
async function leaveFor(method, event) {
  const form = /** @type {HTMLFormElement} */ (/** @type {HTMLButtonElement} */ (event.currentTarget).form);
  form.closest("dialog")?.close();
  const remember = new FormData(form).has("remember");
  await attempt("Opening the provider's page…", () => beginSignOn(method, here().datacenter, remember));
}

async function logout() {
  await endSignOn(accessor).catch((error) => report(`The token could not be deleted: ${error.message}`, true));
  dropToken();
  loggedOut();
}

function loggedOut() {
  user = null;
  report("You are logged out.");
  show();
}

function help() {
  const keys = [
    ["/", "Search or filter"],
    ["↑ ↓", "Move in a list"],
    ["Enter", "Open"],
    ["Esc", "Leave the search, close a dialog"],
    ["Ctrl S", "Save the key that you edit"],
    ["?", "This help"],
    ...SECTIONS.map(({ title, key }) => [`g ${key}`, title]),
  ];
  void ask({
    title: "Keyboard",
    body: html`<dl class="keys">
      ${keys.map(
        ([key = "", what]) => html`<div>
          <dt>${key.split(" ").map((one) => html`<kbd>${one}</kbd>`)}</dt>
          <dd>${what}</dd>
        </div>`,
      )}
    </dl>`,
    action: "Close",
    isNotice: true,
  });
}

/** Whether the last key was `g`: the next one names a section. */
let isGoing = false;

/** @param {KeyboardEvent} event */
function pressed(event) {
  const target = event.target instanceof HTMLElement ? event.target : null;
  if (event.key === "Escape" && target?.matches("[data-search]")) target.blur();
  if (event.ctrlKey || event.metaKey || event.altKey || target?.matches("input, textarea, select") || document.querySelector("dialog[open]")) return;
  const field = /** @type {HTMLElement | null} */ (document.querySelector("[data-search]"));
  const section = isGoing ? SECTIONS.find(({ key }) => key === event.key) : undefined;
  isGoing = event.key === "g";
  if (section) go(to(section.address));
  else if (event.key === "/") field ? field.focus() : searchAbove();
  else if (event.key === "?") help();
  else if (event.key === "ArrowDown" && (target === document.body || target === main)) focusFirst();
  else return;
  event.preventDefault();
}

/** Opens the search in the current view's parent list, or in the services list if it has none. */
function searchAbove() {
  const place = here();
  const isInList = ["nodes", "acls"].includes(place.section);
  const key = keyOf(place);
  go(place.section === "kv" ? toKey(key.slice(0, key.lastIndexOf("/") + 1)) : to(isInList ? place.section : "services"));
  const rendered = () => {
    const field = /** @type {HTMLElement | null} */ (main.querySelector("[data-search]"));
    if (!field) return;
    field.focus();
    removeEventListener("rendered", rendered);
  };
  addEventListener("rendered", rendered);
  addEventListener("place", () => removeEventListener("rendered", rendered), { once: true });
}

function focusFirst() {
  /** @type {HTMLElement | null} */ (main.querySelector(".row a, .panel a, .panel button"))?.focus();
}

addEventListener("logout", loggedOut);
document.addEventListener("keydown", pressed);
document.addEventListener("click", (event) => {
  const target = event.target instanceof Element ? event.target : null;
  if (target?.closest("[data-login]")) void login();
  const copied = /** @type {HTMLElement | null} */ (target?.closest("[data-copy]") ?? null)?.dataset["copy"];
  if (copied !== undefined) void copy(copied);
});

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    report("Copied.");
  } catch {
    // Browsers allow clipboard access only on HTTPS and localhost.
    await ask({ title: "Copy", body: html`<pre class="whole" tabindex="0">${text}</pre>`, action: "Close", isNotice: true });
  }
}

/** A login that returns from its provider is finished before the first view asks for data. */
async function open() {
  if (isSignOnCallback()) await attempt("You are logged in.", finishSignOn);
  else await borrowToken();
  start(show);
  await identify();
}

void open();
// Poll for other datacenters, which may be added later.
new Live(
  path("catalog", "datacenters"),
  ({ data }) => {
    datacenters = data;
    if (here().section) frame();
  },
  { params: { dc: null }, everyMs: DATACENTERS_EVERY_MS },
);
