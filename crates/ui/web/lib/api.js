/** Requests to the agent's public HTTP API, and what their failures mean. */

/** The base URL of the UI. */
export const base = new URL(document.baseURI);
// It is relative in the page, and must not move with the page's address.
document.querySelector("base")?.setAttribute("href", base.href);

/** Reads a setting that the agent embedded in the page. @param {string} name */
const told = (name) => document.querySelector(`meta[name="${name}"]`)?.getAttribute("content") ?? "";

/** Whether ACLs are enabled. */
export const hasAcls = told("acls") !== "off";
export const isMigrating = told("migration") === "on";
export const ownNode = told("node");
/** What a proxy has put in front of the agent's paths. */
const prefix = base.pathname.endsWith(told("path")) ? base.pathname.slice(0, -told("path").length) : "";
export const ownDatacenter = told("datacenter");
export const primaryDatacenter = told("primary") || ownDatacenter;

/**
 * @typedef {Record<string, string | number | boolean | null | undefined>} Params
 * @typedef {{ method?: string, params?: Params, body?: unknown, signal?: AbortSignal, as?: "json" | "text" | "blob" }} Options
 * @typedef {{ data: any, index: number, filtered: boolean, headers: Headers, size: number }} Reply `size` in characters
 */

/** A request that failed; `message` can be shown to the user. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status 0 if the agent did not answer
   * @param {Headers} [headers]
   */
  constructor(message, status, headers = new Headers()) {
    super(message);
    this.status = status;
    this.headers = headers;
    /** The missing permission, for example "service:read on web"; empty for other errors. */
    this.permission = permissionIn(message);
  }

  /** Whether the token, or the lack of one, is the cause. */
  get isForbidden() {
    return this.status === 403;
  }

  /** Whether a token does not exist or has expired: the caller's, or the one that it has asked for. */
  get isUnknownToken() {
    return this.isForbidden && this.message.includes("ACL not found");
  }

  /** Whether the agent has no access control at all. */
  get isWithoutAcls() {
    return this.status === 401 && this.message.includes("ACL support disabled");
  }
}

/**
 * Extracts the missing permission from an error message.
 * @param {string} message
 */
export function permissionIn(message) {
  const found = /lacks permission '([^']+)'(?: on "([^"]*)")?/.exec(message);
  // With this accessor, no server has resolved the token. It may well have the permission.
  if (!found || message.includes("'primary-dc-down'")) return "";
  return found[2] ? `${found[1]} on ${found[2]}` : (found[1] ?? "");
}

const STORED = "curule-token";

/** The token for all requests. It is kept for the open tabs, or in this browser if the user chose so. */
export const token = {
  get value() {
    return sessionStorage.getItem(STORED) ?? localStorage.getItem(STORED) ?? "";
  },
  get isRemembered() {
    return localStorage.getItem(STORED) !== null;
  },
  /**
   * @param {string} secret
   * @param {boolean} remember
   */
  set(secret, remember) {
    token.clear();
    (remember ? localStorage : sessionStorage).setItem(STORED, secret);
  },
  clear() {
    sessionStorage.removeItem(STORED);
    localStorage.removeItem(STORED);
  },
};

/** Another tab answers within this time, if there is one. */
const TABS_MS = 200;
const tabs = new BroadcastChannel(STORED);

/** Takes the token of another open tab, if this one has none. */
export function borrowToken() {
  if (!hasAcls || token.value) return Promise.resolve();
  return new Promise((/** @type {(value?: unknown) => void} */ resolve) => {
    const answered = (/** @type {MessageEvent} */ { data }) => {
      if (data.offers) token.set(data.offers, false);
      if (data.offers) resolve();
    };
    tabs.addEventListener("message", answered);
    tabs.postMessage({ asks: true });
    setTimeout(resolve, TABS_MS);
    setTimeout(() => tabs.removeEventListener("message", answered), TABS_MS);
  });
}

/** Logs out in all tabs that use this token. */
export function dropToken() {
  tabs.postMessage({ drops: token.value });
  token.clear();
}

tabs.addEventListener("message", ({ data }) => {
  if (data.asks && token.value) tabs.postMessage({ offers: token.value });
  if (!data.drops || data.drops !== token.value) return;
  token.clear();
  dispatchEvent(new Event("logout"));
});

/** The datacenter that requests are about; empty for the agent's own. */
let datacenter = "";

/** @param {string} name */
export function useDatacenter(name) {
  datacenter = name;
}

export const currentDatacenter = () => datacenter || ownDatacenter;

/** A cache key for the current datacenter and token. */
export const asker = () => `${datacenter}\n${token.value}`;

/** Whether browsers and proxies leave this path as it is. They drop empty parts and dots. @param {string} name */
export const isPlain = (name) => name.split("/").every((part, at, all) => (part !== "" || at === all.length - 1) && part !== "." && part !== "..");

/** Apache refuses escaped slashes by default, so they are escaped only if the name needs it. @param {string} name */
const escaped = (name) => (isPlain(name) ? name.split("/").map(encodeURIComponent).join("/") : encodeURIComponent(name));

/** Builds an API URL. @param {string[]} parts */
export const path = (...parts) => `${prefix}/v1/${parts.map(escaped).join("/")}`;

/** Parses JSON. Flags that a number cannot hold become strings. @param {string} text */
export const parsed = (text) => JSON.parse(text.replace(/("[Ff]lags"\s*:\s*)(\d{16,})/g, '$1"$2"'));

/** The reverse of `parsed`. @param {unknown} value @param {number} [indent] */
export const encoded = (value, indent) => JSON.stringify(value, null, indent).replace(/("[Ff]lags":\s*)"(\d{16,})"/g, "$1$2");

/** The agent's errors are never HTML. @param {Headers} headers */
const isFromProxy = (headers) => (headers.get("Content-Type") ?? "").startsWith("text/html");

/**
 * @param {string} address
 * @param {Options} [options]
 * @returns {Promise<Reply>}
 */
export async function call(address, { method = "GET", params = {}, body, signal, as = "json" } = {}) {
  const url = new URL(address, base.origin);
  const all = datacenter && !("dc" in params) ? { ...params, dc: datacenter } : params;
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(all)) {
    if (value !== undefined && value !== null && value !== false) query.set(name, value === true ? "" : String(value));
  }
  // Keep the existing query string as is: it may contain escaped bytes that are not UTF-8.
  url.search = [url.search.slice(1), String(query)].filter(Boolean).join("&");
  /** @type {Record<string, string>} */
  const headers = {};
  if (token.value) headers["X-Consul-Token"] = token.value;
  const isRaw = typeof body === "string" || body instanceof Blob;
  let response;
  try {
    response = await fetch(url, {
      method,
      headers,
      signal: signal ?? null,
      cache: "no-store",
      ...(body === undefined ? {} : { body: isRaw ? /** @type {BodyInit} */ (body) : encoded(body) }),
    });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError("The agent does not answer.", 0);
  }
  if (!response.ok) {
    const text = isFromProxy(response.headers)
      ? `A proxy in front of the agent answered ${url.pathname} with status ${response.status}.`
      : (await response.text()).trim();
    throw new ApiError(text || statusText(response.status), response.status, response.headers);
  }
  if (as === "blob") return replied(await response.blob(), response.headers);
  const text = await response.text();
  return replied(as === "text" ? text : text === "" ? null : parsed(text), response.headers, text.length);
}

/** @param {any} data @param {Headers} headers @param {number} [size] @returns {Reply} */
const replied = (data, headers, size = 0) => ({
  data,
  size,
  index: Number(headers.get("X-Consul-Index") ?? 0),
  filtered: isFiltered(headers, data),
  headers,
});

/**
 * Whether ACLs filtered the response. The agent reports this only to requests with a token. Without one, an empty list
 * under a default-deny policy is treated the same way.
 * @param {Headers} headers
 * @param {unknown} data
 */
function isFiltered(headers, data) {
  if (headers.get("X-Consul-Results-Filtered-By-ACLs") === "true") return true;
  const isEmpty = data === null || (Array.isArray(data) && data.length === 0);
  return isEmpty && !token.value && headers.get("X-Consul-Default-ACL-Policy") === "deny";
}

/** @param {number} status */
function statusText(status) {
  if (status === 404) return "Not found.";
  if (status === 403) return "Permission denied.";
  return `The agent answered with status ${status}.`;
}

/** The ID of a policy that always exists. */
const MANAGEMENT_POLICY = "00000000-0000-0000-0000-000000000001";

/**
 * Reads an object that may not exist. A missing one gives `null`.
 * @param {string} address
 * @param {Options} [options]
 * @returns {Promise<Reply>}
 */
export async function find(address, options) {
  try {
    return await call(address, options);
  } catch (error) {
    if (!(error instanceof ApiError) || isFromProxy(error.headers)) throw error;
    if (error.status === 404) return replied(null, error.headers);
    if (!error.isUnknownToken || !address.startsWith(path("acl", "token", ""))) throw error;
    // Compat: a missing token gives a 403, as the caller's own does when it has ended. Only in that case does this read fail too.
    await call(path("acl", "policy", MANAGEMENT_POLICY), options);
    return replied(null, error.headers);
  }
}

/**
 * Whether the serving agent runs on this node, and so can change its services and maintenance mode.
 * @param {string} node
 */
export const isOwnNode = (node) => node === ownNode && datacenter === "";

/** Fails if requests reach a different agent than the one that served the page, as behind a load balancer. */
export async function assertOwnNode() {
  let node = ownNode;
  try {
    node = (await call(path("agent", "self"), { params: { dc: null } })).data.Config.NodeName;
  } catch (error) {
    // A token that cannot read the node name may still have write permission.
    if (!(error instanceof ApiError && error.isForbidden)) throw error;
  }
  if (node !== ownNode) throw new Error(`Nothing is changed: requests now reach the agent on ${node}, not the one on ${ownNode}.`);
}
