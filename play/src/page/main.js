// Opens the view that the address names, and handles the controls that all views share.

import { openComparison } from "./compare.js";
import { $, enqueue, link, notify, numberIn, request, set, timeIn } from "./dom.js";
import { openLesson } from "./lessons.js";
import { load, play, player, seek, showDiagram } from "./player.js";
import { openSandbox } from "./sandbox.js";

const FILE_BYTES_MAX = 64 << 20;
const VIEWS = new Map([["lesson", openLesson], ["sandbox", openSandbox], ["compare", openComparison], ["file", openFile]]);
/** The link to the scene that the sandbox has shown last. */
const sandboxTab = $("to-sandbox");

/** @param {URLSearchParams} place */
async function openFile(place) {
  await load(`${numberIn(place, "file") ?? ""}`);
  $("file-title").textContent = player.film.title;
  $("failure").textContent = player.film.failure;
  $("failure").hidden = !player.film.failure;
  player.hurries = true;
  player.link = () => link({ view: "file", ...(player.source && { file: player.source }), at: `${player.time}` });
  seek(timeIn(place) ?? player.limit);
}

/** Opens a view. If its link is invalid, says why, and shows the start of that view instead. @param {URLSearchParams} place */
async function open(place) {
  const name = place.get("view") ?? "lesson";
  const view = VIEWS.has(name) ? name : "lesson";
  const openView = VIEWS.get(view) ?? openLesson;
  notify(view === name ? "" : "this link names an unknown view; use lesson, sandbox, compare or file");
  play(false);
  if (document.body.dataset.view === "sandbox") {
    set(sandboxTab, { href: player.link() });
  }
  Object.assign(player, { hurries: false, onTime() {}, link: () => location.hash });
  $("show-diagram").disabled = false;
  document.body.dataset.view = view;
  document.querySelectorAll("[data-to]").forEach((tab) => set(tab, { "aria-current": tab.getAttribute("data-to") === view }));
  await openView(place).catch(async (error) => {
    await openView(new URLSearchParams());
    notify(`cannot open this link: ${error.message}`);
  });
}

function route() {
  const place = new URLSearchParams(location.hash.slice(1));
  enqueue(() => open(place));
}

// Unlike `hashchange`, this event comes with the change of the address, so the page is busy from then on.
addEventListener("popstate", route);
addEventListener("resize", () => seek(player.time));
route();

sandboxTab.onclick = (event) => {
  if (document.body.dataset.view === "sandbox") {
    event.preventDefault();
  }
};
$("dismiss").onclick = () => notify("");
// A clicked button gives up the focus, so that space plays instead of repeating it.
addEventListener("click", ({ detail, target }) => detail > 0 && /** @type {Element} */ (target).closest("button")?.blur(), true);
const { dataset } = document.documentElement;
dataset.theme = /kontiki-theme=(light|dark)/.exec(document.cookie)?.[1] ?? "";
$("theme").onclick = () => {
  const isDark = dataset.theme ? dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  dataset.theme = isDark ? "light" : "dark";
  // Unlike `localStorage`, a cookie outlasts a change of the port.
  document.cookie = `kontiki-theme=${dataset.theme}; max-age=31536000; samesite=strict`;
  showDiagram(!$("diagram").hidden);
};
$("share").onclick = () => enqueue(async () => {
  history.replaceState(null, "", player.link());
  const done = await navigator.clipboard.writeText(location.href).then(() => "The link is copied.", () => "The link is in the address bar.");
  notify(document.body.dataset.view === "file" ? `${done} It works while this server keeps the file.` : done, "good");
});
$("file").onchange = () => enqueue(async () => {
  const [file] = $("file").files ?? [];
  $("file").value = "";
  if (file.size > FILE_BYTES_MAX) {
    throw new Error("the file is larger than 64 MiB; pass a shorter trace");
  }
  location.assign(link({ view: "file", file: `${await request("api/files", file)}` }));
});
