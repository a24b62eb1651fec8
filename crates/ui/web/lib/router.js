/**
 * Every view has an address that can be shared: `<base>/<datacenter>/<section>/<parts…>?<filters>`, as in Consul's own
 * UI, so that existing bookmarks lead to the same thing.
 */

import { base } from "./api.js";

/** @typedef {{ datacenter: string, section: string, parts: string[], query: URLSearchParams }} Place */

/** How long a view may take to load until its old scroll position no longer matters. */
const RESTORED_WITHIN_MS = 3000;

/** @returns {Place} */
export function here() {
  const rest = location.pathname.slice(base.pathname.length);
  const [datacenter = "", section = "", ...parts] = rest.split("/").map(decoded);
  return { datacenter, section, parts, query: new URLSearchParams(location.search) };
}

/** @param {string} text */
function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/**
 * The URL of a view in the current datacenter.
 * @param {string[]} parts the section first
 */
export const to = (...parts) =>
  base.pathname + [here().datacenter || "-", ...parts].map((part) => encodeURIComponent(part)).join("/");

/** Saves the scroll position in the history entry. */
const noteScroll = () => history.replaceState({ top: scrollY }, "");

/**
 * Navigates to a URL without reloading the page.
 * @param {string} address
 * @param {{ replace?: boolean }} [options] `replace`: the back button skips the present view
 */
export function go(address, { replace = false } = {}) {
  if (!replace) noteScroll();
  history[replace ? "replaceState" : "pushState"](null, "", address);
  dispatchEvent(new Event("place"));
}

/**
 * Stores a view's filter in the URL.
 * @param {string} name
 * @param {string} value
 */
export function remember(name, value) {
  const url = new URL(location.href);
  if (value) url.searchParams.set(name, value);
  else url.searchParams.delete(name);
  history.replaceState(history.state, "", url);
}

/** Restores the scroll position as soon as the view is tall enough. */
function restoreScroll() {
  const top = Number(history.state?.top ?? 0);
  scrollTo(0, top);
  if (!top) return;
  const rendered = () => {
    scrollTo(0, top);
    if (scrollY >= top - 1) end();
  };
  const end = () => removeEventListener("rendered", rendered);
  addEventListener("rendered", rendered);
  setTimeout(end, RESTORED_WITHIN_MS);
}

/** Lets links within the UI change the view; @param {(how?: { isFirst?: boolean }) => void} show */
export function start(show) {
  history.scrollRestoration = "manual";
  addEventListener("pagehide", noteScroll);
  for (const event of ["popstate", "place"]) {
    addEventListener(event, () => {
      show();
      restoreScroll();
    });
  }
  document.addEventListener("click", (event) => {
    const link = event.target instanceof Element ? event.target.closest("a") : null;
    const isPlain = event.button === 0 && !event.metaKey && !event.ctrlKey && !event.shiftKey && !event.altKey;
    if (!link || !isPlain || link.target || link.hasAttribute("download") || event.defaultPrevented) return;
    const anchor = link.getAttribute("href") ?? "";
    if (anchor.startsWith("#")) {
      // Relative to the base address it would lead to another page.
      event.preventDefault();
      document.getElementById(anchor.slice(1))?.focus();
      return;
    }
    const url = new URL(link.href);
    if (url.origin !== location.origin || !url.pathname.startsWith(base.pathname)) return;
    event.preventDefault();
    if (url.href !== location.href) go(url.href);
  });
  show({ isFirst: true });
  restoreScroll();
}
