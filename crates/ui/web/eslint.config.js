/** Lints for the UI's own scripts. Types are checked by `tsc`. */

const BROWSER = [
  "AbortController", "Blob", "BroadcastChannel", "CustomElementConstructor", "Element", "Event", "FormData", "HTMLElement",
  "HTMLInputElement", "Headers", "Node", "Text", "TextDecoder", "TextDecoderStream", "URL", "URLSearchParams",
  "addEventListener", "atob", "btoa", "clearTimeout", "crypto", "customElements", "dispatchEvent", "document", "fetch", "history",
  "innerHeight", "localStorage", "location", "matchMedia", "navigator", "queueMicrotask",
  "removeEventListener", "reportError", "scrollBy", "scrollTo", "scrollY",
  "sessionStorage", "setTimeout", "structuredClone",
];

export default [
  { ignores: ["**/vendor/**"] },
  {
    files: ["**/*.js"],
    languageOptions: { globals: Object.fromEntries(BROWSER.map((name) => [name, "readonly"])) },
    rules: {
      eqeqeq: "error",
      "no-console": "error",
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-restricted-properties": [
        "error",
        { property: "innerHTML", message: "Values must never become markup: use html`…`." },
        { property: "outerHTML", message: "Values must never become markup: use html`…`." },
        { property: "insertAdjacentHTML", message: "Values must never become markup: use html`…`." },
      ],
      "no-undef": "error",
      "no-unused-vars": ["error", { argsIgnorePattern: "^_" }],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
];
