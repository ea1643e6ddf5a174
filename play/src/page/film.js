// Looks up a moment in a film. `film.rs` explains the fields.

/**
 * @typedef {{at: number, role: string | null, term: number, vote: number | null, commit: number, base: number,
 *   last: number, terms: number[][], voters: number, is_voter: boolean, is_removed: boolean,
 *   leader: number | null, granted: number[]}} State
 * @typedef {{at: number, cut: number[][], paused: number[], slow: number[]}} Faults
 * @typedef {{from: number, to: number, sent: number, received: number | null, number: number, label: string,
 *   content: string}} Flight
 * @typedef {{title: string, failure: string | null, names: string[], end: number, states: State[][],
 *   timers: number[][][], labels: Record<string, string>, flights: Flight[], faults: Faults[],
 *   events: {at: number, tone: string, text: string}[], stored: {at: number, text: string, token: number | null}[],
 *   latency: number}} Film
 */

/** @type {Film} */
export const EMPTY = {
  title: "", failure: null, names: [], end: 0, states: [], timers: [], labels: {}, flights: [], faults: [], events: [],
  stored: [], latency: 1,
};

/** Adds the usual time of a message to the server's film. @param {Film} film */
export function withLatency(film) {
  const times = film.flights.flatMap(({ sent, received }) => (received === null ? [] : [received - sent]));
  return { ...film, latency: Math.max(times.sort((a, b) => a - b)[times.length >> 1] ?? 5, 0.05) };
}

/** @template {{at: number}} T @param {T[]} changes @param {number} time */
export const at = (changes, time) => changes.findLast((change) => change.at <= time);

/** Returns each node's state, or `undefined` before it exists. @param {Film} film @param {number} time */
export const statesAt = (film, time) => film.states.map((states) => at(states, time));

/** Returns the share of its way that a message has travelled. @param {Film} film @param {Flight} flight @param {number} time */
export function progress(film, { sent, received }, time) {
  // A message for a paused node arrives in the usual time, and waits.
  return (time - sent) / Math.min(received === null ? film.latency : received - sent, film.latency * 2);
}

/** Returns the messages that are on their way, or wait. @param {Film} film @param {number} time */
export const flightsAt = (film, time) =>
  film.flights.filter(({ sent, received }) => sent <= time && time < (received ?? sent + film.latency * 0.7));

/** @param {number} ms */
export const seconds = (ms) => (ms / 1000).toFixed(3);
