// Leads through a question: watch, predict, watch the rest, read the explanation.

import { $, html, link, numberIn, request, set, svg, timeIn } from "./dom.js";
import { load, play, player, seek, showDiagram } from "./player.js";

/**
 * @typedef {[string, {start: number, end: number}, string]} Bar
 * @typedef {{scene: string, from: number, ask: number, setup: string, question: string,
 *   choices: [string, boolean][], explanation: string, bars: Bar[], contents: [string, number][]}} Question
 * @typedef {"watch" | "predict" | "run" | "explain"} Phase
 */

/** The reader's choice, or -1. */
let guess = -1;

/** @param {URLSearchParams} place */
export async function openLesson(place) {
  const [lesson = 1, part = 1, timeout = 1000, answer = 0] = ["lesson", "part", "timeout", "answer"].map((name) => numberIn(place, name));
  /** @param {number} toLesson @param {number} toPart */
  const to = (toLesson, toPart, toTimeout = timeout) =>
    link({ view: "lesson", lesson: `${toLesson}`, part: `${toPart}`, timeout: `${toTimeout}` });
  /** @type {Question} */
  const question = await request(`api/lessons/${lesson}/${part}/${timeout}`);
  if (answer > question.choices.length) {
    throw new Error(`this question has no answer ${answer}; leave it out`);
  }
  await load(question.scene);
  guess = answer - 1;
  player.link = () => `${to(lesson, part)}${guess < 0 ? "" : `&answer=${guess + 1}`}&at=${player.time}`;

  const { contents } = question;
  const [title, parts] = contents[lesson - 1];
  if ($("contents").childElementCount === 0) {
    $("contents").append(...contents.map(([name], index) => html("a", { title: name, "aria-label": `${index + 1}. ${name}` }, `${index + 1}`)));
  }
  [...$("contents").children].forEach((tab, index) => set(tab, { href: to(index + 1, 1), "aria-current": index + 1 === lesson }));
  $("progress").textContent = `Lesson ${lesson}, question ${part} of ${parts}`;
  $("title").textContent = title;
  $("setup").textContent = question.setup;
  $("question").textContent = question.question;
  $("choose-timeout").hidden = !question.scene.includes("timeout=");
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
    // An answer takes the focus only from a key, or it would look chosen, and space would give it.
    if (phase === "predict" && focus === $("continue")) {
      buttons[0].focus({ preventScroll: true });
    } else if (phase === "run" && $("choices").contains(focus)) {
      $("continue").focus({ preventScroll: true });
    }
    if (phase === "predict" || phase === "explain") {
      $(phase === "predict" ? "choices" : "result").scrollIntoView({ block: "nearest" });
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
  $("continue").onclick = ({ detail: clicks }) => {
    // The first click of a double click has changed the meaning of the button.
    if (clicks > 1) {
      return;
    }
    if (phase === "explain") {
      location.assign(next);
    } else if (phase === "predict") {
      buttons[0].focus();
    } else {
      seek(player.limit);
    }
  };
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
  const scale = 100 / Math.max(...bars.map(([, { end }]) => end));
  return [
    html("p", { "data-tone": isRight ? "good" : "bad" }, html("b", {}, isRight ? "Right. " : "Not this time. "), text),
    ...bars.map(([label, { start, end }, value]) => html("div", { class: "bar row" }, html("span", {}, label), html("b", {}, value),
      svg("svg", {}, svg("rect", { x: `${start * scale}%`, width: `${(end - start) * scale}%`, height: "100%" })))),
  ];
}
