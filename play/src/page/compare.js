// Shows Bully, Ring and Raft side by side: a lane for each node, with time from left to right.

import { $, html, link, request, set, svg } from "./dom.js";

/** @typedef {{algorithm: string, film: import("./film.js").Film, overlaps: number[][], figures: string[][], kinds: string}} Outcome */

/** @type {Record<string, string>} */
const RULES = {
  Bully: "The highest node that replies leads. No majority is needed, and each leader believes that it may act.",
  Ring: "The highest id around the ring leads. Each hop is acknowledged, so that silent nodes are skipped. No majority is needed.",
  Raft: "A majority elects the leader. A deposed leader may not know it yet, but it cannot commit. The count includes its first entry, and each kind includes its replies.",
};
const [LEFT, WIDTH, LANE] = [28, 340, 34];

/** @type {{failure: string, scene: string, results: Outcome[]}[]} */
let comparisons;

/** @param {URLSearchParams} place */
export async function openComparison(place) {
  const all = (comparisons ??= await request("api/compare"));
  const shown = all[Number(place.get("failure") ?? 1) - 1];
  if (!shown) {
    throw new Error(`the failure in this link must be a number from 1 to ${all.length}`);
  }
  if ($("failures").childElementCount === 0) {
    $("failures").append(...all.map(({ failure }, index) => html("a", { href: link({ view: "compare", failure: `${index + 1}` }) }, failure)));
  }
  [...$("failures").children].forEach((tab, index) => set(tab, { "aria-current": all[index] === shown }));
  set($("watch"), { href: link({ view: "sandbox", scene: shown.scene, at: "490" }) });
  $("results").replaceChildren(...shown.results.map((outcome) => html("section", { class: "card" },
    html("h2", {}, outcome.algorithm),
    chart(outcome),
    html("dl", {}, ...outcome.figures.map(([name, value]) => html("div", {}, html("dt", { class: "caption" }, name), html("dd", {}, value)))),
    html("p", { class: "kinds" }, html("span", { class: "caption" }, "by kind "), outcome.kinds),
    html("p", { class: "caption" }, RULES[outcome.algorithm]))));
}

/** @param {Outcome} outcome */
function chart({ algorithm, film: { end, states: lanes, flights, faults }, overlaps }) {
  const x = (/** @type {number} */ ms) => LEFT + (ms / end) * WIDTH;
  const bottom = lanes.length * LANE;
  return svg("svg", { viewBox: `0 0 ${LEFT + WIDTH + 12} ${bottom + 20}`, role: "img", "aria-label": `The roles under ${algorithm}` },
    ...overlaps.map(([from, to]) => svg("rect", { class: "overlap", x: x(from), width: x(to) - x(from), height: bottom })),
    ...lanes.flatMap((lane, node) => [
      svg("text", { y: node * LANE + 19 }, `N${node + 1}`),
      ...lane.map(({ at, role, leader }, index) => svg("rect", {
        "data-status": role === null ? "down" : role === "leader" ? role : leader === null ? "candidate" : "follower",
        x: x(at), y: node * LANE + 5, width: x(lane[index + 1]?.at ?? end) - x(at), height: 18,
      })),
    ]),
    ...flights.map(({ sent, from }) => svg("rect", { class: "tick", x: x(sent), y: from * LANE + 24, height: 7 })),
    ...faults.map(({ at }) => svg("line", { x1: x(at), x2: x(at), y2: bottom })),
    ...[0, 1, 2, 3].map((second) => svg("text", { x: x(second * 1000), y: bottom + 16, "text-anchor": "middle" }, `${second} s`)));
}
