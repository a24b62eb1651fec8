/** An address that leads nowhere. */

import { html } from "../lib/lit.js";
import { header } from "../lib/parts.js";
import { to } from "../lib/router.js";
import { View, nothing } from "../lib/view.js";

class Unknown extends View {
  get heading() {
    return "Unknown page";
  }

  content() {
    const hint = html`Nothing is at <code>${location.pathname}</code>. Go to the <a href=${to("overview")}>overview</a>.`;
    return html`${header(this.heading)} ${nothing({ what: "such page", hint })}`;
  }
}

customElements.define("unknown-view", Unknown);
