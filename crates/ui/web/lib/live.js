/**
 * Data that stays current: blocking queries that reconnect by themselves.
 *
 * A browser opens six connections to one agent, shared by all tabs. So a view watches few queries, and a hidden tab
 * watches none: it catches up when it is shown again.
 */

import { ApiError, asker, call, find } from "./api.js";
import { readToShow } from "./probe.js";

/** How long the agent may hold a query before it answers without a change. */
const WAIT = "55s";
/** After this timeout, the connection is considered dead. */
const PATIENCE_MS = 65_000;
const RETRY_MS = [500, 1000, 2000, 4000, 8000, 15_000];
/** Changes may come in quick succession; the page shows them at most this often. */
const PAUSE_MS = 100;
/** Large responses are expensive, so they are fetched less often: at most this many characters per millisecond. */
const PACE = 2000;
/** The number of cached responses. They make returning to a view instant. */
const KEPT_MAX = 24;

/**
 * @typedef {import("./api.js").Params} Params
 * @typedef {{ params?: Params, optional?: boolean, everyMs?: number, as?: "json" | "text" }} Options
 * @typedef {{ data: any, filtered: boolean, headers: Headers }} Fresh
 */

/**
 * The latest responses, oldest first. Each is shown only until a newer one arrives.
 * @type {Map<string, { fresh: Fresh, at: number }>}
 */
const kept = new Map();

/** Clears the cache, which would be stale after a write by the user. */
export const forget = () => kept.clear();

/** A query that is repeated continuously. */
export class Live {
  /**
   * @param {string} address
   * @param {(fresh: Fresh) => void} onData
   * @param {Options & { onState?: (live: Live) => void }} [options]
   *   `optional`: a 404 gives `null`; `everyMs`: for routes that can't block
   */
  constructor(address, onData, { params = {}, optional = false, everyMs = 0, as = "json", onState = () => {} } = {}) {
    this.address = address;
    this.params = params;
    this.ask = optional ? find : call;
    this.everyMs = everyMs;
    this.as = as;
    this.onData = onData;
    this.onState = onState;
    this.index = 0;
    this.failures = 0;
    /** @type {ApiError | null} */
    this.error = null;
    /** When the data of the last response was current; 0 before the first. */
    this.updated = 0;
    /** Whether this query has had a response, rather than only cached data. */
    this.isAnswered = false;
    /** The length of the last response. */
    this.size = 0;
    this.stopped = new AbortController();
    /** @type {AbortController | null} */
    this.request = null;
    this.name = JSON.stringify([asker(), address, params, as]);
    const before = kept.get(this.name);
    if (before) {
      this.updated = before.at;
      queueMicrotask(() => this.isAnswered || this.stopped.signal.aborted || onData(before.fresh));
    }
    document.addEventListener("visibilitychange", this.seen);
    void this.run();
  }

  /** Caches a response for the next visit. @param {Fresh} fresh */
  keep(fresh) {
    kept.delete(this.name);
    kept.set(this.name, { fresh, at: this.updated });
    const [oldest] = kept.keys();
    if (kept.size > KEPT_MAX && oldest !== undefined) kept.delete(oldest);
  }

  stop() {
    this.stopped.abort();
    this.request?.abort();
    this.wake?.();
    document.removeEventListener("visibilitychange", this.seen);
  }

  /** Refetches immediately, for example after a write. */
  refresh() {
    this.index = 0;
    this.request?.abort();
    this.wake?.();
  }

  seen = () => {
    if (document.hidden) this.request?.abort();
    else this.wake?.();
  };

  /** Waits until the time is over, or until something calls `wake`. @param {number} ms */
  pause(ms) {
    return new Promise((/** @type {(value?: unknown) => void} */ resolve) => {
      const timer = ms === Infinity ? 0 : setTimeout(resolve, ms);
      this.wake = () => {
        clearTimeout(timer);
        resolve();
      };
    });
  }

  async run() {
    while (!this.stopped.signal.aborted) {
      if (document.hidden && (this.isAnswered || this.error)) {
        await this.pause(Infinity);
        continue;
      }
      const isDone = await this.once();
      if (!this.stopped.signal.aborted) await this.pause(isDone ? this.rest : 0);
    }
  }

  /** Whether the agent answers this query as soon as its data changes. */
  get isBlocking() {
    return this.index > 0 && !this.everyMs;
  }

  /** How long to wait until the next request. */
  get rest() {
    if (this.error) return RETRY_MS[Math.min(this.failures, RETRY_MS.length) - 1] ?? PAUSE_MS;
    return this.everyMs || Math.max(PAUSE_MS, this.size / PACE);
  }

  /** Sends one request. `false` if it was aborted by `refresh` or by hiding the tab. @returns {Promise<boolean>} */
  async once() {
    const request = (this.request = new AbortController());
    let isLate = false;
    const timer = setTimeout(() => {
      isLate = true;
      request.abort();
    }, PATIENCE_MS);
    const blocking = this.isBlocking ? { index: this.index, wait: WAIT } : {};
    try {
      const options = { params: { ...this.params, ...blocking }, signal: request.signal, as: this.as };
      const { data, index, filtered, headers, size } = await readToShow(this.address, options, this.ask);
      if (this.stopped.signal.aborted) return false;
      const isNews = !this.isAnswered || this.error !== null || index !== this.index || this.everyMs > 0;
      // An index that runs backwards means that the state was replaced: begin again.
      this.index = index < this.index ? 0 : index;
      this.updated = Date.now() - Number(headers.get("X-Consul-LastContact") ?? 0);
      this.isAnswered = true;
      this.size = size;
      this.error = null;
      this.failures = 0;
      this.onState(this);
      if (isNews) {
        const fresh = { data, filtered, headers };
        this.keep(fresh);
        this.onData(fresh);
      }
    } catch (error) {
      if (this.stopped.signal.aborted || (request.signal.aborted && !isLate)) return false;
      const isOurs = !isLate && !(error instanceof ApiError);
      if (isOurs) reportError(error);
      this.error = error instanceof ApiError ? error : new ApiError(isOurs ? String(error) : "The agent does not answer.", 0);
      this.failures += 1;
      this.index = 0;
      this.onState(this);
    } finally {
      clearTimeout(timer);
    }
    return true;
  }

  /** Ends a pause early. @type {(() => void) | undefined} */
  wake;
}
