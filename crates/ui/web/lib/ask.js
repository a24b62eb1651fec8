/** Dialogs and notifications. */

import { ApiError, currentDatacenter } from "./api.js";
import { html, render } from "./lit.js";
import { forget } from "./live.js";

/** How long a success notification is shown. */
const REPORT_MS = 6000;

/** @param {string} id */
const place = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Shows a dialog; returns the names and values of its form, or `null` if it was cancelled.
 * @param {{ title: string, body?: unknown, action: string, isDangerous?: boolean, isNotice?: boolean }} question
 *   `isNotice`: there is nothing to decide
 * @returns {Promise<FormData | null>}
 */
export function ask({ title, body = null, action, isDangerous = false, isNotice = false }) {
  const dialog = document.createElement("dialog");
  dialog.setAttribute("aria-labelledby", "dialog-title");
  render(
    html`<form method="dialog">
      <h2 id="dialog-title">${title}</h2>
      ${isDangerous ? html`<p>In the datacenter <b>${currentDatacenter()}</b>.</p>` : null} ${body}
      <div class="actions">
        ${isNotice ? null : html`<button type="button" data-cancel>Cancel</button>`}
        <button type="submit" class=${isDangerous ? "danger" : "main"}>${action}</button>
      </div>
    </form>`,
    dialog,
  );
  document.body.append(dialog);
  return new Promise((resolve) => {
    const form = /** @type {HTMLFormElement} */ (dialog.querySelector("form"));
    let answer = /** @type {FormData | null} */ (null);
    form.addEventListener("submit", () => (answer = new FormData(form)));
    dialog.querySelector("[data-cancel]")?.addEventListener("click", () => dialog.close());
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(answer);
    });
    // Requests go to the datacenter of the address, so a dialog must not outlive its page.
    addEventListener("popstate", () => dialog.close(), { once: true });
    dialog.showModal();
    /** @type {HTMLElement | null} */ (
      dialog.querySelector("[autofocus], input, textarea, select") ?? dialog.querySelector(isDangerous ? "[data-cancel]" : "[type=submit]")
    )?.focus();
  });
}

/**
 * Asks for confirmation, runs the action and reports the result.
 * @param {{ title: string, body?: unknown, action: string, isDangerous?: boolean, done: string }} question
 * @param {(form: FormData) => Promise<unknown>} act
 * @returns {Promise<boolean>} whether it was done
 */
export async function confirmed({ done, ...question }, act) {
  const form = await ask(question);
  return form !== null && attempt(done, () => act(form));
}

/**
 * Runs an action and reports the result.
 * @param {string} done
 * @param {() => Promise<unknown>} act
 */
export async function attempt(done, act) {
  try {
    await act();
    forget();
    // Earlier errors are out of date now.
    place("reports").querySelectorAll(".critical").forEach((item) => item.remove());
    report(done);
    return true;
  } catch (error) {
    reportFailure(error);
    return false;
  }
}

/** @param {unknown} error */
export function reportFailure(error) {
  const refused = error instanceof ApiError && error.permission;
  report(refused ? `Not allowed: this requires ${refused}.` : String(error instanceof Error ? error.message : error), true);
}

/** Shows a message below the page. @param {string} text @param {boolean} [isError] */
export function report(text, isError = false) {
  const item = document.createElement("div");
  item.className = isError ? "report critical" : "report";
  if (isError) item.setAttribute("role", "alert");
  render(html`<span>${text}</span><button type="button" aria-label="Close">×</button>`, item);
  item.querySelector("button")?.addEventListener("click", () => item.remove());
  place("reports").append(item);
  if (!isError) setTimeout(() => item.remove(), REPORT_MS);
}
