/** Formats values for display. */

const UNITS = /** @type {const} */ ([
  ["day", 86_400],
  ["hour", 3600],
  ["minute", 60],
  ["second", 1],
]);
const relative = new Intl.RelativeTimeFormat("en", { numeric: "auto" });
const whole = new Intl.NumberFormat("en");

/** @param {number} count */
export const number = (count) => whole.format(count);

/**
 * A count with its noun: "1 node", "2 nodes".
 * @param {number} count
 * @param {string} one
 * @param {string} [many]
 */
export const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/**
 * @param {number} time milliseconds since 1970
 * @param {number} [now]
 */
export function ago(time, now = Date.now()) {
  const seconds = Math.round((time - now) / 1000);
  for (const [unit, size] of UNITS) {
    if (Math.abs(seconds) >= size) return relative.format(Math.trunc(seconds / size), unit);
  }
  return "just now";
}

/** @param {number} bytes */
export function size(bytes) {
  if (bytes < 1024) return counted(bytes, "byte");
  if (bytes < 1024 * 1024) return `${(bytes / 1024).toFixed(1)} KiB`;
  return `${(bytes / 1024 / 1024).toFixed(1)} MiB`;
}

/** Go's durations in nanoseconds, as in "10s" or "1m30s". @param {number} nanoseconds */
export function duration(nanoseconds) {
  const seconds = nanoseconds / 1e9;
  if (seconds < 1) return `${Math.round(seconds * 1000)}ms`;
  const [hours, minutes, rest] = [Math.floor(seconds / 3600), Math.floor((seconds % 3600) / 60), seconds % 60];
  return [hours && `${hours}h`, minutes && `${minutes}m`, (rest || (!hours && !minutes)) && `${+rest.toFixed(3)}s`]
    .filter(Boolean)
    .join("");
}

/** A typed duration as the API takes it. Go has no days, so they become hours. @param {string} typed */
export function goDuration(typed) {
  const text = typed.replace(/(?<=[a-z])\s+|\s+(?=[a-z])/g, "").trim();
  if (text !== "0" && !/^((\d+(\.\d*)?|\.\d+)(d|h|m|s|ms|us|µs|ns))+$/.test(text)) {
    throw new Error(`"${typed}" is not a duration. Use the units d, h, m and s, as in 7d or 1h30m.`);
  }
  return text.replace(/([\d.]+)d/g, (_all, days) => `${Number((days * 24).toFixed(9))}h`);
}

/** Shortens a Go duration: "7.3s" for "7.337658837s". @param {string} text */
export const brief = (text) => text.replace(/(\.\d)\d+/, "$1");

/** @param {string | null | undefined} encoded */
export function fromBase64(encoded) {
  const text = atob(encoded ?? "");
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at += 1) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  let text = "";
  for (let at = 0; at < bytes.length; at += 0x8000) text += String.fromCharCode(...bytes.subarray(at, at + 0x8000));
  return btoa(text);
}

/**
 * Decodes bytes as text; `null` for binary data.
 * @param {Uint8Array} bytes
 */
export function textOf(bytes) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return /[\u0000-\u0008\u000e-\u001a\u001c-\u001f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** Bytes as `hexdump -C` shows them. @param {Uint8Array} bytes @param {number} [limit] */
export function hexdump(bytes, limit = 4096) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, limit); at += 16) {
    const row = [...bytes.subarray(at, at + 16)];
    const hex = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = row.map((byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${hex.padEnd(47)}  ${text}`);
  }
  return lines.join("\n");
}
