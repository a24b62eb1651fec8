/** Logs in with an `oidc` auth method. The browser leaves for the provider, and returns to `<base>/oidc/callback`. */

import { base, call, path, token } from "./api.js";
import { readToShow } from "./probe.js";

/** @typedef {{ Name: string, DisplayName: string }} Method */
/** @typedef {{ method: string, nonce: string, datacenter: string, address: string, remember: boolean }} Pending */

const CALLBACK = new URL("oidc/callback", base);
/** The storage key of the login that this tab has started. A callback without one is refused, which stops forged login links. */
const PENDING = "curule-sign-on";
/** The accessor of the token that the last login made. */
const MADE = "curule-sign-on-token";

/** The methods of the current datacenter. Older servers have none. @returns {Promise<Method[]>} */
export const signOnMethods = () =>
  readToShow(path("internal", "ui", "oidc-auth-methods")).then(
    ({ data }) => data,
    () => [],
  );

/** @param {string} method @param {string} datacenter @param {boolean} remember */
export async function beginSignOn(method, datacenter, remember) {
  const nonce = Array.from(crypto.getRandomValues(new Uint32Array(4)), (part) => part.toString(16)).join("-");
  const body = { AuthMethod: method, RedirectURI: CALLBACK.href, ClientNonce: nonce };
  const { data } = await call(path("acl", "oidc", "auth-url"), { method: "POST", body });
  /** @type {Pending} */
  const pending = { method, nonce, datacenter, remember, address: location.href };
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(data.AuthURL);
}

export const isSignOnCallback = () => location.pathname === CALLBACK.pathname;

/** Exchanges the provider's code for a token. Whatever the result, the address returns to where the login began. */
export async function finishSignOn() {
  const query = new URLSearchParams(location.search);
  const pending = /** @type {Pending | null} */ (JSON.parse(sessionStorage.getItem(PENDING) ?? "null"));
  sessionStorage.removeItem(PENDING);
  history.replaceState(null, "", pending?.address ?? base);
  if (!pending) throw new Error("This login was not begun in this tab. Log in again.");
  if (query.has("error")) throw new Error(`The provider refused the login: ${query.get("error_description") ?? query.get("error")}`);
  const body = { AuthMethod: pending.method, ClientNonce: pending.nonce, State: query.get("state"), Code: query.get("code") };
  const { data } = await call(path("acl", "oidc", "callback"), { method: "POST", body, params: { dc: pending.datacenter } });
  token.set(data.SecretID, pending.remember);
  localStorage.setItem(MADE, data.AccessorID);
}

/** Deletes the current token if single sign-on in this browser has created it. A pasted token may be in use elsewhere. @param {string} accessor */
export async function endSignOn(accessor) {
  if (localStorage.getItem(MADE) !== accessor) return;
  await call(path("acl", "logout"), { method: "POST", params: { dc: null } });
  localStorage.removeItem(MADE);
}
