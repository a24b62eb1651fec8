/**
 * Finds out whether the shown datacenter answers and has a leader.
 *
 * A blocking query that waits notices neither. So one short request is repeated for all queries of a tab. It holds one
 * connection at most, and a hidden tab sends none. The event `probed` says that `trouble` has changed.
 */

import { ApiError, call, currentDatacenter, ownDatacenter, path } from "./api.js";

/** With `PATIENCE_MS`, this is the longest time until a page warns about silence. */
const EVERY_MS = 4000;
const PATIENCE_MS = 6000;

/** Why a request has failed, as a sentence without its full stop. @param {ApiError} error */
export const causeOf = (error) => (error.status ? `The agent can't answer now: ${error.message}` : "The connection to the agent is interrupted");

/** What is wrong with a datacenter; empty if nothing is. @param {string} datacenter @param {AbortSignal} signal */
async function troubleOf(datacenter, signal) {
  try {
    return (await call(path("status", "leader"), { signal })).data ? "" : `The servers of ${datacenter} have no leader`;
  } catch (error) {
    if (!(error instanceof ApiError)) return `The agent or the servers${datacenter === ownDatacenter ? "" : ` of ${datacenter}`} do not answer`;
    // A refusal says nothing about the servers.
    return error.status === 0 || error.status >= 500 ? causeOf(error) : "";
  }
}

class Probe {
  datacenter = "";
  /** Why the data may be old; empty if no reason is known. */
  trouble = "";
  /** When all was last well; 0 before that. */
  confirmed = 0;
  timer = 0;
  /** @type {AbortController | null} */
  request = null;

  /** Turns to the current datacenter, if it is another one. */
  follow() {
    if (this.datacenter === currentDatacenter()) return;
    [this.datacenter, this.trouble, this.confirmed] = [currentDatacenter(), "", 0];
    void this.ask();
  }

  /** Replaces the pending request or pause. */
  async ask() {
    clearTimeout(this.timer);
    this.request?.abort();
    this.request = null;
    if (document.hidden || !this.datacenter) return;
    const request = (this.request = new AbortController());
    this.timer = setTimeout(() => request.abort(), PATIENCE_MS);
    const trouble = await troubleOf(this.datacenter, request.signal);
    if (this.request !== request) return;
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.ask(), EVERY_MS);
    if (!trouble) this.confirmed = Date.now();
    if (trouble === this.trouble) return;
    this.trouble = trouble;
    dispatchEvent(new Event("probed"));
  }
}

export const probe = new Probe();
document.addEventListener("visibilitychange", () => probe.ask());

/**
 * Reads something to show. While the page warns that it may be out of date, a server without a leader may answer.
 * A read that a write depends on must use `call` instead.
 * @param {string} address
 * @param {import("./api.js").Options} [options]
 * @param {typeof call} [ask]
 */
export async function readToShow(address, options = {}, ask = call) {
  if (!probe.trouble) {
    try {
      return await ask(address, options);
    } catch (error) {
      if (!probe.trouble || !(error instanceof ApiError) || error.status < 500) throw error;
    }
  }

  return ask(address, { ...options, params: { ...options.params, stale: true } });
}
