/** The numbers of a service's instances over time, as stacked steps. */

import { counted, number } from "./format.js";
import { html, svg } from "./lit.js";

/** @typedef {{ Time: string | null, Passing: number, Warning: number, Critical: number, Flapping: number }} Point */

const WIDTH = 1000;

/** DNS also returns instances with a warning. @param {Point} point */
const healthy = (point) => point.Passing + point.Warning;

/** The layers, from the back to the front. @type {[string, string, (point: Point) => number][]} */
const LAYERS = [
  ["failing", "critical", (point) => healthy(point) + point.Flapping + point.Critical],
  ["flapping", "flapping", (point) => healthy(point) + point.Flapping],
  ["healthy", "healthy", healthy],
];

/** @param {Point[]} points oldest first @param {number} start milliseconds @param {number} end */
export function chart(points, start, end) {
  const top = Math.max(1, ...points.map((point) => healthy(point) + point.Flapping + point.Critical));
  let x = 0;
  // A leader's clock may be behind that of its predecessor.
  const steps = points.map((point) => {
    const share = point.Time ? (Date.parse(point.Time) - start) / (end - start) : 0;
    x = Math.min(WIDTH, Math.max(x, share * WIDTH));
    return { x, point };
  });

  const layers = LAYERS.map(([kind, , count]) => {
    const outline = steps.map((step) => `H${step.x.toFixed(1)}V${top - count(step.point)}`).join("");
    return svg`<path class=${kind} d="M0 ${top}${outline}H${WIDTH}V${top}Z" />`;
  });
  const counts = points.map(healthy);
  const summary = `${counted(counts.at(-1) ?? 0, "healthy instance")} now; between ${Math.min(...counts)} and ${Math.max(...counts)} in this time`;

  return html`<figure class="chart">
    <figcaption>
      <b>Healthy instances</b>
      <span class="quiet">${LAYERS.toReversed().map(([kind, name]) => html`<span class="legend"><span class="key ${kind}"></span>${name}</span>`)}</span>
    </figcaption>
    <div class="axis counts" aria-hidden="true"><span>${number(top)}</span><span>0</span></div>
    <svg viewBox="0 0 ${WIDTH} ${top}" preserveAspectRatio="none" role="img" aria-label=${summary}>${layers}</svg>
    <div class="axis times"><span>${new Date(start).toLocaleString()}</span><span>${new Date(end).toLocaleString()}</span></div>
  </figure>`;
}
