// Leads through a question: watch, predict, watch the rest, read the explanation.

import { $, html, link, numberIn, request, set, svg, timeIn } from "./dom.js";
import { load, play, player, seek, showDiagram } from "./player.js";

/**
 * @typedef {{label: string, from: number, to: number, value: string}} Bar
 * @typedef {{scene: string, from: number, ask: number, setup: string, question: string,
 *   choices: [string, boolean][], explanation: string, has_timeout: boolean, bars: Bar[]}} Question
 * @typedef {"watch" | "predict" | "run" | "explain"} Phase
 */

/** The link to the open question, and the reader's choice, or -1. */
let [opened, guess] = ["", -1];

/** Returns the link to this moment. */
export const lessonLink = () => `${opened}${guess < 0 ? "" : `&answer=${guess + 1}`}&at=${player.time}`;

/** @param {URLSearchParams} place */
export async function openLesson(place) {
  const [lesson = 1, part = 1, timeout = 1000, answer = 0] = ["lesson", "part", "timeout", "answer"].map((name) => numberIn(place, name));
  /** @param {number} toLesson @param {number} toPart */
  const to = (toLesson, toPart, toTimeout = timeout) =>
    link({ view: "lesson", lesson: `${toLesson}`, part: `${toPart}`, timeout: `${toTimeout}` });
  /** @type {[string, number][]} */
  const contents = await request("api/lessons");
  /** @type {Question} */
  const question = await request(`api/lessons/${lesson}/${part}/${timeout}`);
  if (answer > question.choices.length) {
    throw new Error(`this question has no answer ${answer}; leave it out`);
  }
  await load(question.scene);
  [opened, guess] = [to(lesson, part), answer - 1];

  const [title, parts] = contents[lesson - 1];
  if ($("contents").childElementCount === 0) {
    $("contents").append(...contents.map(([name], index) => html("a", { title: name, "aria-label": `${index + 1}. ${name}` }, `${index + 1}`)));
  }
  [...$("contents").children].forEach((tab, index) => set(tab, { href: to(index + 1, 1), "aria-current": index + 1 === lesson }));
  $("progress").textContent = `Lesson ${lesson}, question ${part} of ${parts}`;
  $("title").textContent = title;
  $("setup").textContent = question.setup;
  $("question").textContent = question.question;
  $("choose-timeout").hidden = !question.has_timeout;
  $("lesson-timeout").value = `${timeout}`;
  $("lesson-timeout").onchange = () => location.assign(to(lesson, part, Number($("lesson-timeout").value)));
  set($("explore"), { href: link({ view: "sandbox", scene: question.scene, at: `${question.from}` }) });
  if (part < parts) {
    ask(question, "Next question", to(lesson, part + 1));
  } else if (lesson < contents.length) {
    ask(question, "Next lesson", to(lesson + 1, 1));
  } else {
    ask(question, "To the sandbox", link({ view: "sandbox" }));
  }
  [$("panel"), document.documentElement].forEach((it) => it.scrollTo(0, 0));
  seek(timeIn(place) ?? question.from);
  play(!place.has("at"));
}

/** @param {Question} question @param {string} nextText @param {string} next */
function ask(question, nextText, next) {
  /** @type {Phase} */
  let phase = "watch";
  const buttons = question.choices.map(([text]) => html("button", {}, text));

  /** @param {Phase} entered */
  const enter = (entered) => {
    phase = entered;
    set($("choices"), { "data-phase": phase });
    $("continue").textContent = { watch: "Skip ahead", predict: "Your answer?", run: "Skip ahead", explain: nextText }[phase];
    $("continue").ariaDisabled = String(phase === "predict");
    $("show-diagram").disabled = guess < 0; // The diagram would give the answer away.
    buttons.forEach((button, choice) => {
      set(button, { "aria-pressed": choice === guess, "aria-disabled": phase !== "predict" });
      const [, isRight] = question.choices[choice];
      if (phase === "explain" && (isRight || choice === guess)) {
        set(button, { "data-tone": isRight ? "good" : "bad" });
      }
    });
    $("result").replaceChildren(...(phase === "explain" ? explanation(question) : []));
    const focus = document.activeElement;
    if (phase === "predict" && (focus === $("continue") || focus === document.body)) {
      buttons[0].focus({ preventScroll: true });
    } else if (phase === "run" && $("choices").contains(focus)) {
      $("continue").focus({ preventScroll: true });
    } else if (phase === "explain") {
      $("result").scrollIntoView({ block: "nearest" });
    }
  };

  buttons.forEach((button, choice) => button.addEventListener("click", () => {
    if (phase === "predict") {
      guess = choice;
      player.limit = player.film.end;
      enter("run");
      seek(question.ask);
      play(true);
    }
  }));
  $("choices").replaceChildren(...buttons);
  $("continue").onclick = () => (phase === "explain" ? location.assign(next) : phase === "predict" ? buttons[0].focus() : seek(player.limit));
  player.onTime = () => {
    if (player.time >= player.limit && (phase === "watch" || phase === "run")) {
      enter(phase === "watch" ? "predict" : "explain");
    }
  };
  player.start = question.from;
  player.limit = guess < 0 ? question.ask : player.film.end;
  player.hurries = true;
  showDiagram(false);
  enter(guess < 0 ? "watch" : "run");
}

/** @param {Question} question */
function explanation({ choices, bars, explanation: text }) {
  const [, isRight] = choices[guess];
  const scale = 100 / Math.max(...bars.map((bar) => bar.to));
  return [
    html("p", { "data-tone": isRight ? "good" : "bad" }, html("b", {}, isRight ? "Right. " : "Not this time. "), text),
    ...bars.map(({ label, from, to, value }) => html("div", { class: "bar row" }, html("span", {}, label), html("b", {}, value),
      svg("svg", {}, svg("rect", { x: `${from * scale}%`, width: `${(to - from) * scale}%`, height: "100%" })))),
  ];
}
