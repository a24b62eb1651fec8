/** Syntax highlighting for JSON and YAML. Unrecognized text is shown unchanged, never dropped. */

import { html } from "./lit.js";

/** Longer texts are not highlighted, to keep the page fast. */
const COLOURED_MAX = 30_000;

/** @typedef {{ pattern: RegExp, kinds: string[] }} Grammar one kind per capture group */

/** @type {Record<string, Grammar>} */
const GRAMMARS = {
  json: {
    pattern: /("(?:\\.|[^"\\])*")(?=\s*:)|("(?:\\.|[^"\\])*")|(\btrue\b|\bfalse\b|\bnull\b|-?\b\d+(?:\.\d+)?(?:[eE][+-]?\d+)?\b)/g,
    kinds: ["field", "string", "literal"],
  },
  yaml: {
    pattern:
      /((?<=^|\s)#.*$)|("(?:\\.|[^"\\\n])*"|'[^'\n]*')|((?<=^[ \t]*(?:- +)*|[{,] *)[\w./-][\w ./-]*(?=:(?:\s|$)))|((?<=[:\-[,] +)(?:true|false|null|-?\d+(?:\.\d+)?)(?=\s*(?:$|[,\]}#])))/gm,
    kinds: ["comment", "string", "field", "literal"],
  },
};

/** @param {string} format @param {string} text @returns {unknown} */
export function coloured(format, text) {
  const grammar = GRAMMARS[format];
  if (!grammar || text.length > COLOURED_MAX) return text;
  const parts = [];
  let end = 0;
  for (const found of text.matchAll(grammar.pattern)) {
    const kind = grammar.kinds.find((_, at) => found[at + 1] !== undefined);
    parts.push(text.slice(end, found.index), html`<span class="is-${kind}">${found[0]}</span>`);
    end = found.index + found[0].length;
  }
  parts.push(text.slice(end));
  return parts;
}
