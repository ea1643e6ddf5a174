// Turns the controls into steps of a scene. `scene.rs` has their syntax.

import { chosen } from "./cluster.js";
import { $, enqueue, hasChanged, html, link, notify, timeIn } from "./dom.js";
import { statesAt } from "./film.js";
import { chosenMessage, drawMessages } from "./messages.js";
import { load, play, player, seek } from "./player.js";

const FIRST = "nodes=5 seed=1; 100 campaign N1";
/** The time for which the future is computed, and the end of the longest scene. */
const [AHEAD_MS, END_MS] = [5000, 60000];
const USUAL = { nodes: "3", timeout: "1000", seed: "1", latency: "5", prevote: "on", checkquorum: "on", fencing: "off" };

/** The step of each button, for the chosen node and the chosen links. @type {Record<string, (node: string, links: string[]) => string[]>} */
const STEPS = {
  ...Object.fromEntries(["crash", "power", "restart", "pause", "resume", "campaign", "transfer", "work", "remove"]
    .map((verb) => [verb, (/** @type {string} */ node) => [`${verb} ${node}`]])),
  slow: (node) => [`slow ${node} 200ms`],
  isolate: (node) => [`cut ${node}`],
  cut: (_, links) => links.map((it) => `cut ${it}`),
  mend: (_, links) => links.map((it) => `heal ${it}`),
  split: () => [...(hasCuts() ? ["heal"] : []), `split ${sides()}`],
  drop: () => [`drop ${chosenMessage()}`],
  heal: () => ["heal"],
  add: () => [`add N${present().length + 1}`],
  write: (node) => [`write ${node} ${command()}`],
  read: (node) => [`read ${node} ${command().split("=")[0]}`],
  store: (node) => [`store ${node} ${command()}`],
};

const form = /** @type {HTMLFormElement} */ (document.getElementById("settings"));
const present = () => player.film.names.filter((_, node) => statesAt(player.film, player.time)[node]);
const hasCuts = () => Boolean(player.film.faults.findLast(({ at }) => at <= player.time)?.cut.length);

/** @param {URLSearchParams} place */
export async function openSandbox(place) {
  await load(place.get("scene") || FIRST);
  const [settings] = parts();
  const values = { ...USUAL, ...Object.fromEntries(settings.split(/\s+/).map((it) => it.split("="))) };
  for (const name of Object.keys(USUAL)) {
    Object.assign(form[name], { value: values[name], checked: values[name] === "on" });
  }
  player.onTime = onTime;
  player.link = () => link({ view: "sandbox", scene: player.source, at: player.time.toFixed(3) });
  seek(timeIn(place) ?? 0);
  play(!place.has("at"));
}

/** Returns the settings of the scene, and its steps without the end. @returns {[string, string[]]} */
function parts() {
  const [settings, ...steps] = player.source.split(";").map((part) => part.trim());
  return [settings, steps.filter((step) => !/^(\d+ +end)?$/.test(step))];
}

function command() {
  if ($("command").value.includes(";")) {
    throw new Error("a semicolon separates the steps in a link; use a key and a value without one");
  }
  return $("command").value.trim();
}

/** Returns the nodes that are marked for a partition, and the others. */
function sides() {
  const marked = [...$("side").querySelectorAll("input:checked")].map((box) => box.getAttribute("value") ?? "");
  const others = present().filter((name) => !marked.includes(name));
  if (marked.length === 0 || others.length === 0) {
    throw new Error("mark the nodes of one side of the partition, and leave some for the other");
  }
  return `${marked.join(" ")} | ${others.join(" ")}`;
}

/** @param {string} settings @param {string[]} steps @param {number} time */
const loadScene = (settings, steps, time) =>
  load([settings, ...steps, `${Math.min(Math.ceil(time) + AHEAD_MS, END_MS)} end`].join("; "));

/** Replaces the future by the step of a button. @param {string} id */
async function act(id) {
  const [settings, steps] = parts();
  const at = Math.floor(player.time) + 1;
  const past = steps.filter((step) => parseInt(step, 10) < at);
  const added = STEPS[id](player.film.names[chosen.node], $("peer").value.split(" ")).map((step) => `${at} ${step}`);
  const before = player.link();
  notify("");
  await loadScene(settings, [...past, ...added], at).catch((error) => {
    throw new Error(error.message.replace(/^invalid step `.*`: /, ""));
  });
  seek(at);
  history.replaceState(null, "", before);
  history.pushState(null, "", player.link());
}

function onTime() {
  const { film, time } = player;
  drawChoices();
  drawMessages();
  if (time > film.end - AHEAD_MS / 4 && film.end < END_MS && !film.failure && $("diagram").hidden && hasChanged("extended", film)) {
    enqueue(async () => {
      if (player.film === film) {
        await loadScene(...parts(), film.end);
        seek(player.time);
      }
    });
  } else if (time >= END_MS) {
    notify("a scene lasts at most a minute; go back in time, or start again", "step");
  }
}

function drawChoices() {
  const names = present();
  chosen.node = Math.min(chosen.node, names.length - 1);
  if (!hasChanged("choices", `${names}`, chosen.node)) {
    return;
  }
  if ($("chosen").childElementCount !== names.length) {
    $("chosen").replaceChildren(...names.map((name, node) => html("button", { "data-node": node }, name)));
    $("side").replaceChildren(...names.map((name) => html("label", {}, html("input", { type: "checkbox", value: name }), name)));
  }
  [...$("chosen").children].forEach((button, node) => button.setAttribute("aria-pressed", `${node === chosen.node}`));
  const [own, before] = [names[chosen.node], $("peer").value];
  const peers = names.filter((name) => name !== own);
  const links = [
    ...peers.map((peer) => [`${own}>${peer} ${peer}>${own}`, `${own} ↔ ${peer}`]),
    ...peers.map((peer) => [`${own}>${peer}`, `${own} → ${peer}`]),
  ];
  $("peer").replaceChildren(...links.map(([value, text]) => html("option", { value, ...(value === before && { selected: "" }) }, text)));
}

for (const id of Object.keys(STEPS)) {
  $(id).onclick = (event) => {
    event.preventDefault();
    enqueue(() => act(id));
  };
}
$("theatre").onclick = (event) => {
  const node = /** @type {Element} */ (event.target).closest("[data-node]")?.getAttribute("data-node");
  if (node) {
    enqueue(() => {
      chosen.node = Number(node);
      seek(player.time);
    });
  }
};
form.onsubmit = (/** @type {Event} */ event) => {
  event.preventDefault();
  const value = (/** @type {HTMLInputElement} */ input) => (input.type === "checkbox" ? (input.checked ? "on" : "off") : input.value);
  const scene = Object.keys(USUAL).map((name) => `${name}=${value(form[name])}`).join(" ");
  history.pushState(null, "", link({ view: "sandbox", scene }));
  dispatchEvent(new Event("popstate"));
};
