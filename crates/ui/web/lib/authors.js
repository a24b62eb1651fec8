/** Shows which token made a change or a request. Users with `acl:read` also see the token's description. */

import { ApiError, asker, hasAcls, path } from "./api.js";
import { html } from "./lit.js";
import { shortId } from "./parts.js";
import { readToShow } from "./probe.js";

/** Each token is a request, so a page describes only this many. */
const ASKED_MAX = 20;

export class Authors {
  /** By accessor ID; empty while it is pending or unknown. @type {Map<string, string>} */
  descriptions = new Map();
  isRefused = !hasAcls;

  /** Reads the descriptions that are missing, and calls `done` after each. @param {string[]} accessors @param {() => void} done */
  async read(accessors, done) {
    const caller = asker();
    for (const id of new Set(accessors)) {
      if (this.isRefused || this.descriptions.size >= ASKED_MAX || asker() !== caller) return;
      if (!id || this.descriptions.has(id)) continue;
      this.descriptions.set(id, "");
      try {
        this.descriptions.set(id, (await readToShow(path("acl", "token", id))).data.Description);
        done();
      } catch (error) {
        // A token that was deleted keeps only its ID.
        this.isRefused = error instanceof ApiError && error.permission !== "";
      }
    }
  }

  /** @param {string} accessor */
  name(accessor) {
    return html`${shortId(accessor)} ${this.descriptions.get(accessor)}`;
  }
}
