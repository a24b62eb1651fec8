/** Changes texts without touching the bytes that the user did not change. */

/** A text as a text area holds it: all line endings are LF. @param {string} text */
export const normalized = (text) => text.replace(/\r\n?/g, "\n");

/** The position in `text` that belongs to a position in its normalized form. @param {string} text @param {number} at */
function located(text, at) {
  let position = at;
  for (let pair = text.indexOf("\r\n"); pair >= 0 && pair < position; pair = text.indexOf("\r\n", pair + 2)) position += 1;
  return position;
}

/**
 * Applies the last edit in a text area to the text that it shows. New lines end like most of the others.
 * @param {string} text
 * @param {HTMLTextAreaElement} area
 */
export function edited(text, { value, selectionEnd }) {
  if (!text.includes("\r")) return value;
  const before = normalized(text);
  // An edit ends at the caret. That tells which of several equal characters has changed.
  let end = 0;
  while (end < Math.min(before.length, value.length - selectionEnd) && before.at(-1 - end) === value.at(-1 - end)) end += 1;
  let start = 0;
  while (start < Math.min(before.length, value.length) - end && before[start] === value[start]) start += 1;
  const isCrLf = 2 * (text.length - before.length) >= before.split("\n").length;
  const inserted = value.slice(start, value.length - end).replaceAll("\n", isCrLf ? "\r\n" : "\n");
  return text.slice(0, located(text, start)) + inserted + text.slice(located(text, before.length - end));
}

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/g;
/** Deeper levels are not indented further, so that the result grows no faster than the text. */
const DEPTH_MAX = 40;

/** Indents valid JSON. Only white space changes: numbers, escapes, duplicates and the order stay. @param {string} json */
export function indented(json) {
  const newline = json.includes("\r\n") ? "\r\n" : "\n";
  let depth = 0;
  const line = () => newline + "  ".repeat(Math.min(depth, DEPTH_MAX));
  const tokens = (json.match(TOKENS) ?? []).map((token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    return token === ":" ? ": " : token;
  });
  return tokens.join("");
}

/** The JSON of an object for editing, without the fields that the servers set. @param {string} json */
export const editable = (json) =>
  indented(json)
    .replace(/^ {2}"(CreateIndex|ModifyIndex|CreateTime|Hash)": .*\n/gm, "")
    .replace(/,\n\}$/, "\n}");
