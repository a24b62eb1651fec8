/**
 * Reads past changes of instances from the history that servers keep for streaming watches.
 *
 * No stream stays open, because a browser has few connections.
 */

import { call, path } from "./api.js";

/** A longer replay is abandoned, and a shorter one is tried. */
const CHARACTERS_MAX = 4 << 20;
/** The API does not say where the history begins. So many tries come within a few percent of it. */
const TRIES = 9;

/**
 * @typedef {{ Index: number, Node: string, ID: string,
 *   Record?: { Service: { CreateIndex: number }, Checks: import("../views/checks.js").Check[] } }} Change a deletion has no `Record`
 * @typedef {{ changes: Change[] | null, position: string, index: number }} Replay
 *   `changes` is `null` if they cannot be had; `position` continues after them; the servers have reached `index`
 */

/** The changes after a position or an index. @param {string[]} services @param {string} position @param {AbortSignal} signal @returns {Promise<Replay>} */
export async function replay(services, position, signal) {
  const address = `${path("watch")}?${new URLSearchParams(services.map((name) => ["service", name]))}`;
  const { data, index } = await call(address, { params: { "last-event-id": position }, signal, as: "stream" });
  const reader = /** @type {ReadableStream<BufferSource>} */ (data).pipeThrough(new TextDecoderStream()).getReader();
  /** @type {Change[]} */
  const changes = [];
  try {
    for (let [rest, size] = ["", 0]; size < CHARACTERS_MAX; ) {
      const { value } = await reader.read();
      if (value === undefined) throw new Error("The connection to the agent is interrupted.");
      size += value.length;
      const events = (rest + value).split("\n\n");
      rest = events.pop() ?? "";
      for (const event of events) {
        const field = (/** @type {string} */ name) => event.split("\n").find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2) ?? "";
        const name = field("event");
        if (name === "service") changes.push(JSON.parse(field("data")));
        if (name === "error") throw new Error(JSON.parse(field("data")).Error);
        if (name === "reset" || name === "synced") return { changes: name === "synced" ? changes : null, position: field("id"), index };
      }
    }
    return { changes: null, position, index };
  } finally {
    reader.cancel().catch(() => {});
  }
}

/**
 * The longest replay that the history and the token's permissions allow. It has the changes after the index `after`.
 * @param {string[]} services
 * @param {number} known an index that the servers have reached
 * @param {AbortSignal} signal
 * @returns {Promise<Replay & { after: number }>}
 */
export async function longestReplay(services, known, signal) {
  const all = await replay(services, "1", signal);
  if (all.changes) return { ...all, after: 1 };
  const now = Math.max(known, all.index);
  let [best, reached, missed] = [all, 0, now - 1];
  for (let tries = 0; tries < TRIES && missed - reached > 1; tries += 1) {
    // The history may cover ten indexes or a million, so the search halves the exponent.
    const span = Math.max(reached + 1, Math.floor(Math.sqrt((reached || 1) * missed)));
    const tried = await replay(services, String(now - span), signal);
    if (tried.changes) [best, reached] = [tried, span];
    else missed = span;
  }
  return { ...(best.changes ? best : await replay(services, String(now), signal)), after: now - reached };
}
