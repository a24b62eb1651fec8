/** The live log of the serving agent. Scrolls to the end unless the user has scrolled up. */

import { ApiError, base, path, token } from "../lib/api.js";
import { html } from "../lib/lit.js";
import { choice, header, search } from "../lib/parts.js";
import { remember } from "../lib/router.js";
import { View, problem } from "../lib/view.js";

/** Older lines are dropped. */
const LINES_MAX = 5000;
/** Maximum number of rendered lines; the filter also searches older ones. */
const SHOWN_MAX = 1000;
const RETRY_MS = 3000;
const LEVELS = /** @type {[string, string][]} */ ([
  ["error", "Errors"],
  ["warn", "Warnings"],
  ["info", "Info"],
  ["debug", "Debug"],
]);

class Logs extends View {
  constructor() {
    super();
    /** @type {string[]} */
    this.lines = [];
    this.text = "";
    this.level = "info";
    /** @type {ApiError | null} */
    this.failure = null;
  }

  get heading() {
    return "Agent log";
  }

  start() {
    this.text = this.place.query.get("filter") ?? "";
    this.level = this.place.query.get("level") ?? "info";
    void this.follow();
  }

  disconnectedCallback() {
    super.disconnectedCallback();
    this.request?.abort();
  }

  async follow() {
    this.request?.abort();
    const request = (this.request = new AbortController());
    while (!request.signal.aborted) {
      try {
        await this.stream(request.signal);
      } catch (error) {
        if (request.signal.aborted) return;
        this.failure = error instanceof ApiError ? error : new ApiError("The connection to the agent is interrupted.", 0);
        this.update();
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }

  /** @param {AbortSignal} signal */
  async stream(signal) {
    const url = new URL(path("agent", "monitor"), base.origin);
    url.searchParams.set("loglevel", this.level);
    const headers = /** @type {Record<string, string>} */ (token.value ? { "X-Consul-Token": token.value } : {});
    const response = await fetch(url, { headers, signal });
    if (!response.ok || !response.body) throw new ApiError((await response.text()).trim(), response.status);
    this.failure = null;
    this.update();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { value, done } = await reader.read();
      if (done) return;
      const lines = (rest + value).split("\n");
      rest = lines.pop() ?? "";
      this.lines.push(...lines);
      this.lines.splice(0, this.lines.length - LINES_MAX);
      this.update();
    }
  }

  update() {
    const text = this.querySelector("pre");
    const isAtEnd = !text || text.scrollTop + text.clientHeight >= text.scrollHeight - 20;
    super.update();
    if (isAtEnd) queueMicrotask(() => this.querySelector("pre")?.scrollTo(0, 1e9));
  }

  content() {
    if (this.failure?.isForbidden) return html`${header(this.heading)}${problem(this.failure)}`;
    const words = this.text.toLowerCase();
    const lines = this.lines.filter((line) => line.toLowerCase().includes(words));
    return html`
      ${header(this.heading)}
      <div class="bar">
        ${search(this.text, (text) => ((this.text = text), remember("filter", text), this.update()), "Text in the line")}
        ${choice("Level", this.level, LEVELS, (level) => {
          this.level = level;
          this.lines = [];
          remember("level", level);
          void this.follow();
          this.update();
        })}
      </div>
      ${this.failure ? html`<p class="note warning" role="status">${this.failure.message} Trying again…</p>` : null}
      <pre class="log" tabindex="0" aria-label="Log">${lines.length
        ? lines.slice(-SHOWN_MAX).map((line) => html`<span class=${levelOf(line)}>${line}\n</span>`)
        : html`<span class="quiet">${this.lines.length ? "No line has this text." : "Lines appear here as the agent writes them."}</span>`}</pre>
    `;
  }
}

/** @param {string} line */
const levelOf = (line) => (line.includes("[ERROR]") ? "critical" : line.includes("[WARN]") ? "warning" : "");

customElements.define("logs-view", Logs);
