// Draws the newest entries of each log, and the list of events.

import { $, hasChanged, html } from "./dom.js";
import { seconds, statesAt } from "./film.js";

/** @import {Film, State} from "./film.js" */

const EVENTS_MAX = 60;

/** @param {Film} film @param {number} time */
export function drawLogs(film, time) {
  const states = statesAt(film, time);
  const rem = parseFloat(globalThis.getComputedStyle(document.documentElement).fontSize);
  const columns = Math.max(5, Math.floor($("rows").clientWidth / rem / (document.body.dataset.view === "file" ? 11 : 6.4)));
  if (!hasChanged("logs", film, columns, ...states)) {
    return;
  }
  const first = Math.max(columns, ...states.map((state) => state?.last ?? 0)) - columns + 1;
  const indexes = Array.from({ length: states.length > 0 ? columns : 0 }, (_, column) => first + column);
  const rows = states.map((state) => indexes.map((index) => entry(film, state, index, index === first)));
  // A long command, such as one of a service, gets a wider column.
  const widths = indexes.map((_, column) => (rows.some((cells) => cells[column].textContent.length > 14) ? 4 : 1));
  $("rows").style.setProperty("--columns", widths.map((width) => `minmax(0, ${width}fr)`).join(" "));
  $("rows").replaceChildren(
    html("div", { class: "caption" }, html("span", {}), ...indexes.map((index) => html("span", {}, String(index)))),
    ...states.map((state, node) => html("div", { class: state?.role ? "" : "down" }, html("b", {}, state ? film.names[node] : ""), ...rows[node])),
  );
}

/** @param {Film} film @param {State | undefined} state @param {number} index @param {boolean} isFirst */
function entry(film, state, index, isFirst) {
  if (!state || index > state.last) {
    return html("span", { class: "caption" }, isFirst && state?.last ? `ends at ${state.last}` : "");
  }
  const term = state.terms.findLast(([, start]) => start <= index)?.[0];
  if (index <= state.base || term === undefined) {
    return html("span", { class: "caption" }, index <= state.base ? "snapshot" : "…");
  }
  const label = film.labels[`${term}:${index}`] ?? "";
  const isCommitted = index <= state.commit;
  return html("span", {
    class: isCommitted ? "entry committed" : "entry",
    "data-term": term % 5,
    title: `entry ${index} of term ${term}${isCommitted ? ", committed" : ""}: ${label}`,
  }, html("span", {}, label), html("small", {}, `t${term}`));
}

/** @param {Film} film @param {number} time */
export function drawEvents(film, time) {
  const count = film.events.findLastIndex((event) => event.at <= time) + 1;
  if (hasChanged("events", film, count)) {
    const events = film.events.slice(Math.max(0, count - EVENTS_MAX), count).reverse();
    $("events").replaceChildren(...events.map(({ at, tone, text }) =>
      html("li", { "data-tone": tone }, html("time", {}, seconds(at)), html("span", {}, text))));
  }
}
