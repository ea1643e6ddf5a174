// Draws the nodes in a ring, with their links and the messages on them.

import { $, hasChanged, set, svg } from "./dom.js";
import { at, flightsAt, progress, statesAt } from "./film.js";

/** @import {Faults, Film, Flight, State} from "./film.js" */
/** @typedef {{x: number, y: number}} Point */

const [WIDTH, HEIGHT] = [132, 78];
const CENTRE_X = 280;
const phone = matchMedia("(max-width: 800px)");

/** The node and the message on which the sandbox acts. @type {{node: number, flight?: Flight}} */
export const chosen = { node: 0 };

const layers = { links: svg("g", {}), nodes: svg("g", {}), timers: svg("g", {}), flights: svg("g", {}) };
$("cluster").append(...Object.values(layers));

/** @param {Film} film @param {number} time */
export function drawCluster(film, time) {
  const states = statesAt(film, time);
  // A flatter ring leaves room for the text on a phone.
  const height = phone.matches && states.length <= 7 ? 240 : 340;
  const places = placesOf(states.length, height);
  const [faults, stored] = [at(film.faults, time), at(film.stored, time)];
  if (hasChanged("cluster", film, height, chosen.node, faults, stored, ...states)) {
    set($("cluster"), { viewBox: `0 0 560 ${height + 114}` });
    layers.links.replaceChildren(...links(states, places, faults?.cut ?? []));
    layers.nodes.replaceChildren(
      ...states.flatMap((state, node) => (state ? [card(film, faults, node, state, places[node])] : [])),
      ...(film.stored.length > 0 ? [database(stored, height)] : []),
    );
  }
  layers.timers.replaceChildren(...states.flatMap((state, node) => timer(film, time, node, state, places[node])));
  const flights = flightsAt(film, time).slice(-200);
  layers.flights.replaceChildren(...flights.map((flight, index) => {
    const ahead = flights.slice(0, index).filter(({ from, to }) => from === flight.from && to === flight.to);
    return set(message(flight, progress(film, flight, time), ahead.length, places), { "data-flight": film.flights.indexOf(flight) });
  }));
}

/** Returns the centres of the nodes, centred as a whole. @param {number} count @param {number} height */
function placesOf(count, height) {
  const depth = count % 2 === 0 || count === 1 ? 1 : Math.cos(Math.PI / count);
  const radius = height / (1 + depth);
  return Array.from({ length: count }, (_, node) => ({
    x: CENTRE_X + 205 * Math.sin((2 * Math.PI * node) / count),
    y: 50 + radius * (1 - Math.cos((2 * Math.PI * node) / count)),
  }));
}

/** @param {(State | undefined)[]} states @param {Point[]} places @param {number[][]} cuts */
function links(states, places, cuts) {
  return places.flatMap((one, a) => places.slice(0, a).flatMap((other, b) => {
    const isCut = cuts.some((link) => link.includes(a) && link.includes(b));
    const ends = { x1: one.x, y1: one.y, x2: other.x, y2: other.y };
    return [a, b].every((node) => states[node]?.is_removed === false) ? [svg("line", { class: isCut ? "link cut" : "link", ...ends })] : [];
  }));
}

/** Returns the transform of a node's card. Many cards are smaller. @param {Film} film @param {Point} place */
const corner = (film, { x, y }) => `translate(${x} ${y}) scale(${Math.min(1, 8 / film.names.length)}) translate(${-WIDTH / 2} ${-HEIGHT / 2})`;

/** @param {Film} film @param {Faults | undefined} faults @param {number} node @param {State} state @param {Point} place */
function card(film, faults, node, state, place) {
  const status = state.role ?? "down";
  const role = state.is_removed ? "removed" : status === "follower" && !state.is_voter ? "non-voter" : status.replace("_", "-");
  const abstains = state.vote === node && state.granted.length === 0;
  const vote = state.vote === null ? "no vote" : abstains ? "abstains" : `voted ${film.names[state.vote]}`;
  const isPaused = faults?.paused.includes(node) && state.role !== null;
  const detail = status === "candidate" ? `${state.granted.length} of ${state.voters} votes` : vote;
  return svg("g", {
    class: `node${isPaused ? " paused" : ""}${node === chosen.node ? " chosen" : ""}`,
    "data-node": node,
    "data-status": state.is_removed ? "removed" : status,
    transform: corner(film, place),
  },
  svg("rect", { class: "ring", x: -6, y: -6, width: WIDTH + 12, height: HEIGHT + 12, rx: 17 }),
  svg("rect", { class: "box", width: WIDTH, height: HEIGHT, rx: 12 }),
  svg("text", { class: film.names[node].length > 2 ? "name long" : "name", x: 10, y: 26 }, film.names[node]),
  svg("text", { class: "term", x: WIDTH - 10, y: 25 }, `term ${state.term}`),
  svg("text", { class: "role", x: 10, y: 46 }, role),
  svg("text", { class: "vote", x: 10, y: 63 }, detail),
  svg("text", { class: "flag", x: WIDTH / 2, y: 3 }, [isPaused && "paused", faults?.slow.includes(node) && "slow disk"].filter(Boolean).join(", ")));
}

/** Draws the rest of an election timer. @param {Film} film @param {number} time @param {number} node @param {State | undefined} state @param {Point} place */
function timer(film, time, node, state, place) {
  const [since, due] = film.timers[node]?.findLast(([start]) => start <= time) ?? [0, 0];
  if (!state?.role || state.role === "leader" || due <= time) {
    return [];
  }
  const width = ((WIDTH - 20) * (due - time)) / (due - since);
  return [svg("rect", { class: "timer", "data-status": state.role, transform: corner(film, place), x: 10, y: HEIGHT - 10, width, height: 4, rx: 2 })];
}

/** @param {{text: string, token: number | null} | undefined} stored @param {number} height */
function database(stored, height) {
  return svg("g", { class: "database", transform: `translate(${CENTRE_X} ${height * 0.7})` },
    svg("rect", { x: -62, y: -10, width: 124, height: 76, rx: 26 }),
    svg("text", { class: "vote", y: 11 }, "database"),
    svg("text", { class: "content", y: 34 }, stored?.text.slice(0, 12) ?? "empty"),
    svg("text", { class: "vote", y: 54 }, stored?.token ? `token ${stored.token}` : ""));
}

/**
 * Draws a message between the edges of two nodes, to the right of their link. One that waits is a dot in a queue.
 * @param {Flight} flight @param {number} done @param {number} ahead @param {Point[]} places
 */
function message(flight, done, ahead, places) {
  const [from, to] = [places[flight.from], places[flight.to]];
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const edge = Math.min((WIDTH / 2 + 6) / Math.abs(dx), (HEIGHT / 2 + 6) / Math.abs(dy), 0.4);
  const pixel = 1 / (Math.hypot(dx, dy) || 1);
  const along = done < 1 ? edge + (1 - 2 * edge) * done : 1 - edge - pixel * 12 * Math.min(ahead + 1, 6);
  const [aside, label] = [7 * pixel, done < 1 && flight.label !== "heartbeat" ? flight.label : ""];
  const [width, height] = label ? [label.length * 7.5 + 16, 22] : [11, 11];
  return svg("g", {
    class: flight === chosen.flight ? "flight chosen" : "flight",
    "data-kind": flight.label,
    transform: `translate(${from.x + dx * along - dy * aside} ${from.y + dy * along + dx * aside})`,
    opacity: flight.received === null ? Math.min(1, (0.7 - done) * 3) : 1,
  },
  svg("rect", { x: -width / 2, y: -height / 2, width, height, rx: height / 2 }),
  svg("text", { y: 4.5 }, label));
}
