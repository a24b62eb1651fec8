// Keeps a copy of keys, service instances and checks up to date, and prints every change.
//
//     node watch.js prefix=app/ service=web
//
// Needs no packages. CONSUL_HTTP_ADDR and CONSUL_HTTP_TOKEN name the agent and the token.

import { setTimeout as sleep } from "node:timers/promises";

/**
 * @typedef {{Index: number, Op: "put" | "delete", Record?: object}} Change
 * @typedef {Change & {event: "key", Key: string}
 *   | Change & {event: "service" | "check", Node: string, ID: string, Service: string}
 *   | {event: "synced" | "reset", Index: number}
 *   | {event: "error", Status: number, Error: string}} WatchEvent
 */

// A connection that misses several heartbeats is broken.
const SILENCE_MS = 30_000;
const RETRY_MS = 1000;

/**
 * Yields the fields of each complete event or heartbeat.
 * @param {AsyncIterable<Uint8Array>} body
 * @returns {AsyncGenerator<Record<string, string | undefined>>}
 */
async function* blocks(body) {
  const decoder = new TextDecoder();
  let rest = "";
  for await (const chunk of body) {
    const complete = (rest + decoder.decode(chunk, { stream: true })).split("\n\n");
    rest = complete.pop() ?? "";
    for (const block of complete) {
      yield Object.fromEntries(block.split("\n").map((line) => line.split(/: (.*)/s, 2)));
    }
  }
}

/**
 * Yields each event. Reconnects until the agent refuses the request.
 * @param {URLSearchParams} selectors
 * @returns {AsyncGenerator<WatchEvent>}
 */
async function* watch(selectors) {
  const address = process.env.CONSUL_HTTP_ADDR ?? "127.0.0.1:8500";
  const url = `${address.includes("://") ? "" : "http://"}${address}/v1/watch?${selectors}`;
  const headers = new Headers({ "X-Consul-Token": process.env.CONSUL_HTTP_TOKEN ?? "" });
  for (;;) {
    const connection = new AbortController();
    const silence = setTimeout(() => connection.abort(), SILENCE_MS);
    try {
      const response = await fetch(url, { headers, signal: connection.signal });
      if (response.ok && response.body) {
        for await (const { id, event, data } of blocks(response.body)) {
          silence.refresh();
          if (id) headers.set("Last-Event-ID", id);
          if (data) yield { event, ...JSON.parse(data) };
        }
      } else {
        yield { event: "error", Status: response.status, Error: await response.text() };
        if (![429, 500, 502, 503, 504].includes(response.status)) return;
      }
    } catch (error) {
      console.error(`reconnecting: ${error}`);
    } finally {
      clearTimeout(silence);
    }
    await sleep(RETRY_MS);
  }
}

const selectors = new URLSearchParams();
for (const argument of process.argv.slice(2)) {
  const [name, value = ""] = argument.split(/=(.*)/s);
  selectors.append(name, value);
}

/** @type {Map<string, object>} */
const records = new Map();
for await (const data of watch(selectors)) {
  if (data.event === "reset") {
    records.clear();
  } else if (data.event === "synced") {
    console.log(`synced: ${records.size} records`);
  } else if (data.event === "error") {
    console.error(`${data.Status}: ${data.Error}`);
  } else if ("Op" in data) {
    const identity = data.event === "key" ? [data.event, data.Key] : [data.event, data.Node, data.ID];
    if (data.Record) records.set(JSON.stringify(identity), data.Record);
    else records.delete(JSON.stringify(identity));
    console.log(data.Index, data.Op, ...identity);
  }
}
// The stream ends only if the agent refuses the request.
process.exitCode = 1;
