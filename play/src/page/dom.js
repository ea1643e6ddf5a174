// Elements, requests and messages. Text is only ever inserted as text.

/** @param {string} id */
export const $ = (id) => /** @type {HTMLInputElement} */ (document.getElementById(id));

/** @typedef {Record<string, string | number | boolean>} Attributes */

/** @template {Element} E @param {E} element @param {Attributes} attributes @param {(Node | string)[]} children */
export function set(element, attributes, ...children) {
  Object.entries(attributes).forEach(([name, value]) => element.setAttribute(name, String(value)));
  element.append(...children);
  return element;
}

/** @param {string} tag @param {Attributes} attributes @param {(Node | string)[]} children */
export const html = (tag, attributes, ...children) => set(document.createElement(tag), attributes, ...children);

/** @param {string} tag @param {Attributes} attributes @param {(Node | string)[]} children */
export const svg = (tag, attributes, ...children) =>
  set(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, ...children);

/** Returns the link to a view. @param {Record<string, string>} place */
export const link = (place) => `#${new URLSearchParams(place)}`;

/** Returns a number in a link, if it has one. @param {URLSearchParams} place @param {string} name */
export function numberIn(place, name, form = /^\d{1,9}$/) {
  const text = place.get(name);
  if (text !== null && !form.test(text)) {
    throw new Error(`\`${name}\` is not a valid number; correct it or leave it out`);
  }
  return text === null ? undefined : Number(text);
}

/** @param {URLSearchParams} place */
export const timeIn = (place) => numberIn(place, "at", /^\d+(\.\d+)?$/);

/** Returns the server's JSON, or throws its explanation. @param {string} path @param {string | Blob} [body] */
export async function request(path, body) {
  const response = await fetch(path, body === undefined ? {} : { method: "POST", body }).catch(() => {
    throw new Error("cannot reach kontiki-play; start it again, and reload this page");
  });
  if (!response.ok) {
    throw new Error(await response.text());
  }
  return response.json();
}

/** @param {string} text @param {string} tone */
export function notify(text, tone = "bad") {
  $("message").textContent = text;
  set($("notice"), { "data-tone": tone }).hidden = text === "";
}

/** @type {Record<string, unknown[]>} */
const seen = {};

/** Returns whether the values differ from those of the last call with this name. @param {string} name @param {unknown[]} values */
export function hasChanged(name, ...values) {
  const before = seen[name];
  seen[name] = values;
  return values.some((it, index) => it !== before?.[index]);
}

let queue = Promise.resolve();

/** Runs a task after the earlier ones, so that quick clicks keep their order. @param {() => unknown} task */
export function enqueue(task) {
  document.body.ariaBusy = "true";
  const done = queue.then(task).catch((error) => notify(error.message)).then(() => {
    document.body.ariaBusy = String(queue !== done);
  });
  queue = done;
}
