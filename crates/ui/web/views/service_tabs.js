/** The pages about one service. */

import { html } from "../lib/lit.js";
import { header, tabs } from "../lib/parts.js";
import { to } from "../lib/router.js";

/** @type {[string, string][]} */
const PAGES = [["instances", "Instances"], ["changes", "Changes"], ["topology", "Topology"], ["intentions", "Intentions"], ["routing", "Routing"]];

/** @param {string} service @param {string} open */
const serviceTabs = (service, open) => tabs("Service", PAGES.map(([page, title]) => [to("services", service, page), title, page === open]));

export const toServices = () => html`<a href=${to("services")}>Services</a>`;

/** @param {string} service @param {string} open @param {unknown} [actions] */
export const serviceHeader = (service, open, actions = null) => html`${header(service, actions, toServices())} ${serviceTabs(service, open)}`;
