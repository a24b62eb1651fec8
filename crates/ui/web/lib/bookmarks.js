/** Addresses of Consul's UI that have another form here. Those of keys are in the views of keys. */

import { to } from "./router.js";

/** Where an address leads instead; empty if it is ours. @param {import("./router.js").Place} place */
export function redirectOf({ section, parts }) {
  const [first = "", second = "", third = ""] = parts;
  if (section === "routing-config" && first) return to("services", first, "routing");
  if (section === "acls" && second === "create") return to("acls", first, "new");
  if (section === "services" && second === "intentions" && third) {
    return third === "create" ? `${to("intentions", "new")}?destination=${encodeURIComponent(first)}` : to("intentions", third);
  }
  if (section !== "intentions") return "";
  if (first === "create") return to("intentions", "new");
  // Consul names an intention by the partition, namespace and name of both sides. Older versions have no partitions.
  const names = first.split(":");
  return parts.length === 1 && [4, 6].includes(names.length) ? toIntention(names[names.length / 2 - 1] ?? "", names.at(-1) ?? "") : "";
}

/** @param {string} source @param {string} destination */
export const toIntention = (source, destination) => `${to("intentions", "edit")}?${new URLSearchParams({ source, destination })}`;
