// Lists the messages in flight, and shows the content of the chosen one.

import { chosen } from "./cluster.js";
import { $, hasChanged, html } from "./dom.js";
import { flightsAt } from "./film.js";
import { play, player, seek } from "./player.js";

/** @import {Flight} from "./film.js" */

/** Returns the name of a message in a `drop` step. @param {Flight} flight */
const nameOf = ({ from, to, number }) => `${player.film.names[from]}>${player.film.names[to]} ${number}`;

/** Returns the name of the chosen message. */
export function chosenMessage() {
  if (!chosen.flight) {
    throw new Error("no message is in flight; move the time to one");
  }
  return nameOf(chosen.flight);
}

/** Draws the list. If the chosen message has arrived, chooses the oldest one. */
export function drawMessages() {
  const { film, time } = player;
  const flights = flightsAt(film, time).slice(-200);
  chosen.flight = flights.find((flight) => flight === chosen.flight) ?? flights[0];
  if (!hasChanged("messages", film, flights.map(nameOf).join(), chosen.flight)) {
    return;
  }
  const options = flights.map((flight) => html("option",
    { value: film.flights.indexOf(flight), ...(flight === chosen.flight && { selected: "" }) },
    `${film.names[flight.from]} → ${film.names[flight.to]}: ${flight.label}`));
  $("flight").replaceChildren(...(options.length > 0 ? options : [html("option", {}, "none in flight")]));
  $("flight").disabled = !chosen.flight;
  $("drop").disabled = !chosen.flight;
  $("content").textContent = chosen.flight?.content ?? "Click a message in the picture to stop and read it.";
}

/** @param {string} index */
function choose(index) {
  play(false);
  chosen.flight = player.film.flights[Number(index)];
  seek(player.time);
}

$("flight").onfocus = () => play(false);
$("flight").onchange = () => choose($("flight").value);
// A moving message is drawn anew in each frame, so it would never get a whole click.
$("cluster").onpointerdown = ({ target }) => {
  const index = /** @type {Element} */ (target).closest("[data-flight]")?.getAttribute("data-flight");
  if (index) {
    choose(index);
  }
};
