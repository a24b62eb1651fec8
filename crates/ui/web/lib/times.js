/** When things changed last. Objects carry the index of their last change; the agent knows the times of recent ones. */

import { call, path } from "./api.js";
import { html } from "./lit.js";
import { when } from "./parts.js";

/** Maximum number of indexes per request. */
const ASKED_MAX = 200;
/** The cache size limit, for pages that stay open for days. */
const KNOWN_MAX = 10_000;

/** Times by index; `null` if pending or unknown to the agent. @type {Map<number, number | null>} */
const times = new Map();

/**
 * Fetches the times of these changes; calls `done` if any were new.
 * @param {number[]} indexes
 * @param {() => void} done
 */
export async function date(indexes, done) {
  const asked = [...new Set(indexes)].filter((index) => index && !times.has(index)).slice(0, ASKED_MAX);
  if (!asked.length) return;
  if (times.size > KNOWN_MAX) times.clear();
  for (const index of asked) times.set(index, null);
  const query = asked.map((index) => `of=${index}`).join("&");
  try {
    const { data } = await call(`${path("status", "changes")}?${query}`);
    for (const [index, time] of Object.entries(data)) times.set(Number(index), Date.parse(time));
    done();
  } catch {
    // Times are optional, so show no error. Retry on the next change.
    for (const index of asked) times.delete(index);
  }
}

/** "2 minutes ago", or nothing where that isn't known. @param {number} index */
function timeOf(index) {
  const time = times.get(index);
  return time ? when(time) : null;
}

/** "changed 2 minutes ago", or nothing where that isn't known. @param {number} index @param {string} [verb] */
export function changed(index, verb = "changed") {
  const time = timeOf(index);
  return time ? html`<span class="changed">${verb} ${time}</span>` : null;
}
