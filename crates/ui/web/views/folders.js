/**
 * Copies, renames, exports and imports the keys of a folder, with their flags and TTLs.
 *
 * Invariants: every write is a check-and-set, so no key is lost that the user has not been told about. Large folders take
 * several transactions; a renamed key is never deleted before its copy exists.
 */

import { call, currentDatacenter, encoded, find, parsed, path } from "../lib/api.js";
import { ask, attempt, confirmed, reportFailure } from "../lib/ask.js";
import { counted, fromBase64 } from "../lib/format.js";
import { html } from "../lib/lit.js";
import { download } from "../lib/parts.js";

/**
 * @typedef {{ Key: string, Value: string | null, Flags: number | string, TTL?: string | undefined }} Content
 * @typedef {Content & { ModifyIndex: number, Session?: string }} Entry
 * @typedef {{ content: Content, replaces: number, moved?: Entry | undefined }} Write `replaces` is an index, or 0 for a new key
 */

/** A transaction stays below the default limits. */
const BATCH_WRITES = 32;
const BATCH_CHARACTERS = 400_000;

/** @param {string} folder @returns {Promise<Entry[]>} */
async function entriesOf(folder) {
  const { data, filtered } = await find(path("kv", folder), { params: { recurse: true } });
  const entries = /** @type {Entry[]} */ (data ?? []);
  if (filtered && entries.length) throw new Error("Your token may not read all keys of this folder.");
  if (entries.some(({ Key }) => Key.includes("\ufffd"))) throw new Error("A name in this folder is not text. Use the command line.");
  return entries;
}

/** @param {Write[]} batch */
async function commit(batch) {
  const [first] = batch;
  if (first && size(first) > BATCH_CHARACTERS) return writeLarge(first);
  const operations = batch.flatMap(({ content: { Key, Value, Flags, TTL }, replaces, moved }) => [
    { KV: { Verb: "cas", Key, Value, Flags, TTL, Index: replaces } },
    ...(moved ? [{ KV: { Verb: "delete-cas", Key: moved.Key, Index: moved.ModifyIndex } }] : []),
  ]);
  await call(path("txn"), { method: "PUT", body: operations });
}

/** Writes a value that is too large for a transaction. @param {Write} write */
async function writeLarge({ content: { Key, Value, Flags, TTL }, replaces, moved }) {
  const body = new Blob([fromBase64(Value)]);
  let { data } = await call(path("kv", Key), { method: "PUT", params: { cas: replaces, flags: Flags, ttl: TTL }, body });
  if (data && moved) data = (await call(path("kv", moved.Key), { method: "DELETE", params: { cas: moved.ModifyIndex } })).data;
  if (!data) throw new Error(`${Key} has just changed.`);
}

/** @param {Write} write */
const size = ({ content, moved }) => (content.Value?.length ?? 0) + 3 * (content.Key.length + (moved?.Key.length ?? 0));

/** @param {Write[]} writes */
async function writeAll(writes) {
  for (let done = 0; done < writes.length; ) {
    let characters = 0;
    const batch = writes.slice(done, done + BATCH_WRITES).filter((write, at) => (characters += size(write)) <= BATCH_CHARACTERS || at === 0);
    await commit(batch).catch((error) => {
      const reason = error.status === 409 ? parsed(error.message).Errors[0].What : error.message;
      throw new Error(`Stopped after ${done} of ${counted(writes.length, "key")}: ${reason}`);
    });
    done += batch.length;
  }
}

/** Returns the new folder; empty if it has failed. @param {string} folder @param {boolean} keepsOriginals */
export async function moveFolder(folder, keepsOriginals) {
  const action = keepsOriginals ? "Copy" : "Rename";
  let target = "";
  const question = {
    title: `${action} ${folder}`,
    body: html`<label>New folder <input name="target" required autocomplete="off" .value=${folder} /></label>`,
    action,
    isDangerous: !keepsOriginals,
    done: `${folder} is ${keepsOriginals ? "copied" : "renamed"}.`,
  };
  const isDone = await confirmed(question, async (form) => {
    target = String(form.get("target")).replace(/\/?$/, "/");
    if (target.startsWith(folder) || target.startsWith("/")) throw new Error("Choose a folder outside of this one, without a slash in front.");
    const [entries, existing] = await Promise.all([entriesOf(folder), entriesOf(target)]);
    const taken = new Set(existing.map(({ Key }) => Key));
    const writes = entries.map((entry) => {
      const Key = target + entry.Key.slice(folder.length);
      if (taken.has(Key)) throw new Error(`Nothing is changed: ${Key} exists already.`);
      if (entry.Session && !keepsOriginals) throw new Error(`Nothing is changed: ${entry.Key} is locked.`);
      return { content: { ...entry, Key }, replaces: 0, moved: keepsOriginals ? undefined : entry };
    });
    await writeAll(writes);
  });
  return isDone ? target : "";
}

/** Saves a file in the format of `kv export`. @param {string} folder */
export const exportFolder = (folder) =>
  attempt("The keys are exported.", async () => {
    const rows = (await entriesOf(folder)).map(({ Key, Flags, Value, TTL }) => ({ key: Key, flags: Flags, value: Value ?? "", ttl: TTL }));
    download(new Blob([encoded(rows, 2)]), `${[currentDatacenter(), ...folder.split("/")].filter(Boolean).join("-")}.json`);
  });

/** Reads a file of `kv export`. PowerShell saves those in UTF-16. @param {File} file @returns {Promise<Content[]>} */
async function contentsOf(file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  const encoding = bytes[0] === 0xff ? "utf-16le" : bytes[0] === 0xfe ? "utf-16be" : "utf-8";
  try {
    const rows = /** @type {Record<string, any>[]} */ (parsed(new TextDecoder(encoding, { fatal: true }).decode(bytes)));
    return rows.map(({ key, value = "", flags = 0, ttl }, at) => {
      if (typeof key !== "string" || !key || !/^\d+$/.test(String(flags))) throw new Error(`entry ${at + 1} has no key, or wrong flags`);
      fromBase64(value);
      return { Key: key, Value: value, Flags: flags, TTL: ttl };
    });
  } catch (error) {
    throw new Error(`${file.name} is not an export of keys: ${error instanceof Error ? error.message : error}`);
  }
}

/** The longest text that all keys begin with. @param {Content[]} contents */
function commonPrefix(contents) {
  let common = contents[0]?.Key ?? "";
  for (const { Key } of contents) while (!Key.startsWith(common)) common = common.slice(0, -1);
  // Half of a character cannot be in a URL.
  return common.replace(/[\ud800-\udbff]$/, "");
}

export async function importFolder() {
  const body = html`<label>File <input type="file" name="file" required /></label>
    <label>Put this in front of each name <input name="prefix" autocomplete="off" placeholder="nothing" /></label>`;
  const form = await ask({ title: "Import keys", body, action: "Continue" });
  if (!form) return;
  try {
    const read = await contentsOf(/** @type {File} */ (form.get("file")));
    const contents = [...new Map(read.map((one) => [one.Key, { ...one, Key: form.get("prefix") + one.Key }])).values()];
    const { data } = await find(path("kv", commonPrefix(contents)), { params: { recurse: true } });
    const indexes = new Map(/** @type {Entry[]} */ (data ?? []).map(({ Key, ModifyIndex }) => [Key, ModifyIndex]));
    const writes = contents.map((content) => ({ content, replaces: indexes.get(content.Key) ?? 0 }));
    const replaced = writes.filter((write) => write.replaces).length;
    const summary = html`<p>This creates ${counted(writes.length - replaced, "key")} and overwrites ${counted(replaced, "key")}.</p>`;
    await confirmed({ title: "Import keys?", body: summary, action: "Import", isDangerous: true, done: "The keys are imported." }, () => writeAll(writes));
  } catch (error) {
    reportFailure(error);
  }
}
