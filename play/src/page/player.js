// Owns the film and the time: plays, stops, goes back, and draws each moment.

import { drawCluster } from "./cluster.js";
import { $, notify, request } from "./dom.js";
import { EMPTY, flightsAt, progress, seconds, withLatency } from "./film.js";
import { drawEvents, drawLogs } from "./logs.js";

/** The real milliseconds in which a message and a heartbeat cross a link, at the speed "Follow messages". */
const [MESSAGE_MS, HEARTBEAT_MS] = [650, 170];

export const player = {
  film: EMPTY,
  /** The scene, or the number of the file. */
  source: "",
  time: 0,
  /** The time to which a film that has ended is rewound. */
  start: 0,
  /** The time beyond which the film is not shown. */
  limit: 0,
  isPlaying: false,
  /** Hurries through stretches without an event. */
  hurries: false,
  /** Is called after each change of the time. */
  onTime() {},
  /** Returns the link to this moment. */
  link: () => location.hash,
};

/** Shows the film of a source, or nothing for "". @param {string} source */
export async function load(source) {
  player.film = source === "" ? EMPTY : withLatency(await request("api/film", source));
  player.source = source;
  $("transport").inert = source === "";
  player.start = Math.max(0, (player.film.events[0]?.at ?? 0) - player.film.latency);
  player.limit = player.film.end;
  if (player.film.failure && !/^\d+$/.test(source)) {
    notify(`the simulator has ended this scene: ${player.film.failure}`);
  }
  showDiagram(!$("diagram").hidden);
}

/** @param {number} time */
export function seek(time) {
  player.time = Math.max(0, Math.min(time, player.limit));
  $("time").max = String(Math.ceil(player.film.end));
  $("time").value = String(player.time);
  $("clock").textContent = `${seconds(player.time)} s`;
  player.onTime();
  drawCluster(player.film, player.time);
  drawLogs(player.film, player.time);
  drawEvents(player.film, player.time);
}

/** @param {boolean} isPlaying */
export function play(isPlaying) {
  player.isPlaying = isPlaying;
  $("play").textContent = isPlaying ? "Stop" : "Play";
}

/** @param {boolean} isShown */
export function showDiagram(isShown) {
  const shows = isShown && player.source !== "";
  $("diagram").hidden = !shows;
  $("show-diagram").ariaPressed = String(shows);
  const theme = document.documentElement.dataset.theme ?? "";
  const address = `diagram/${encodeURIComponent(player.source)}?${theme}#theme=${theme}`;
  // Unlike `src`, this adds no entry to the browser's history.
  const diagram = /** @type {HTMLIFrameElement} */ (document.getElementById("diagram"));
  diagram.contentWindow?.location.replace(shows ? address : "about:blank");
}

/** Returns the time that follows after some real milliseconds. @param {number} elapsed */
function advanced(elapsed) {
  const { film, time, limit } = player;
  const speed = Number($("speed").value);
  if (speed > 0) {
    return time + elapsed * speed;
  }
  const moving = flightsAt(film, time).filter((flight) => progress(film, flight, time) < 1);
  if (moving.some((flight) => flight.label !== "heartbeat")) {
    return time + (elapsed * film.latency) / MESSAGE_MS;
  }
  const event = Math.min(film.events.find((it) => it.at > time)?.at ?? limit, limit);
  const hurries = player.hurries && event - time > film.latency * 40;
  const rate = hurries ? 0.7 : moving.length > 0 ? film.latency / HEARTBEAT_MS : 0.3;
  const next = film.flights.find((flight) => flight.sent > time && !(hurries && flight.label === "heartbeat"));
  return Math.min(time + elapsed * rate, next?.sent ?? limit);
}

/** Stops at the next or the previous event. @param {boolean} isForward */
function step(isForward) {
  const { film: { events }, time, limit } = player;
  play(false);
  seek(isForward ? events.find((it) => it.at > time)?.at ?? limit : events.findLast((it) => it.at < time)?.at ?? 0);
}

let previous = 0;

/** @param {number} now */
function frame(now) {
  if (player.isPlaying) {
    seek(advanced(Math.min(now - previous, 200)));
    // While the page is busy, a longer film may be on its way.
    play(player.isPlaying && (player.time < player.limit || document.body.ariaBusy === "true"));
  }
  previous = now;
  requestAnimationFrame(frame);
}

requestAnimationFrame(frame);
$("play").onclick = () => {
  seek(player.isPlaying || player.time < player.limit ? player.time : player.start);
  play(!player.isPlaying);
};
$("back").onclick = () => step(false);
$("next").onclick = () => step(true);
$("show-diagram").onclick = () => showDiagram(Boolean($("diagram").hidden));
$("time").oninput = () => {
  play(false);
  seek(Number($("time").value));
};
document.onkeydown = (event) => {
  const target = /** @type {Element} */ (event.target);
  const id = { " ": "play", ArrowLeft: "back", ArrowRight: "next" }[event.key];
  const isTaken = target.matches(event.key === " " ? "input, select, button" : "input, select");
  if (id && !isTaken && !event.altKey && !event.metaKey && document.body.dataset.view !== "compare") {
    event.preventDefault();
    $(id).click();
  }
};
