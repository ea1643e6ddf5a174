// Shows the state of the cluster. All text enters the page through `textContent`.

import { drawChart } from "./chart.js";
import { ago, bytes, compact, count, duration } from "./format.js";

const ROLE_TONES = { leader: "accent", candidate: "warn", unknown: "warn", unreachable: "bad" };
const ALARMS = { NOSPACE: "The store is full", CORRUPT: "The data differs" };

export const element = (id) => document.getElementById(id);

/** Sets the view, which decides the visible parts of the page, and the summary at its top. */
export function showSummary(view, tone, headline, detail) {
  document.body.dataset.view = view;
  document.title = `${headline} · Kontiki`;
  element("summary").dataset.tone = tone;
  setTexts({ headline, detail });
}

/** Shows an answer of `ui/state`. */
export function showState(state) {
  const name = (id) => state.members.find((member) => member.id === id)?.name || id;
  showSummary("live", ...verdict(state, name));
  const source = [state.user, `seen from ${name(state.id)}`, `cluster ${state.cluster}`];
  setTexts({
    source: source.filter(Boolean).join("  ·  "),
    term: count(state.term),
    revision: count(state.revision),
    keys: count(state.keys),
  });
  showMembers(state);
  showTraffic(state);
  showQueues(state);
  showList("changes", "row", state.changes, (change) => ({
    tone: "none",
    name: name(change.leader),
    tag: `term ${count(change.term)}`,
    text: change.gap_ms === null ? "" : `${duration(change.gap_ms)} without leader`,
    aside: ago(change.age_ms),
  }));
  showList("alarms", "row", state.alarms, (alarm) => ({
    tone: "bad",
    name: name(alarm.member),
    tag: alarm.kind,
    text: ALARMS[alarm.kind] ?? "",
  }));
}

/** Removes everything that the last user could see. */
export function clearState() {
  for (const id of ["source", "members", "queues", "changes", "alarms"]) {
    element(id).replaceChildren();
  }
}

/** Returns the tone, the headline and the detail of the summary. */
function verdict({ id, leader, members, alarms }, name) {
  if (leader === null) {
    return ["bad", "No leader", `${name(id)} cannot write, and what it shows may be out of date.`];
  }
  const leads = `${name(leader)} leads.`;
  if (alarms.length > 0) {
    const [{ kind, member }] = alarms;
    return ["bad", ALARMS[kind] ?? kind, `${name(member)} raised ${kind}, so writes are refused. ${leads}`];
  }
  const voters = members.filter((member) => member.is_voter);
  const answer = (member) => member.role !== "unreachable" && member.role !== "unknown";
  const spare = voters.filter(answer).length - Math.floor(voters.length / 2) - 1;
  const more = members.every(answer) ? "" : " more";
  const margin = `tolerates ${spare > 0 ? spare : "no"}${more} failure${spare === 1 ? "" : "s"}`;
  for (const [role, words] of [["unreachable", "unreachable"], ["unknown", "not reporting"]]) {
    const missing = members.filter((member) => member.role === role);
    if (missing.length > 0) {
      const who = missing.length === 1 ? `${name(missing[0].id)} is` : `${missing.length} members are`;
      return ["warn", `${who} ${words}`, role === "unknown" ? leads : `${leads} The cluster ${margin}.`];
    }
  }
  return ["good", "All members are up", `${leads} The cluster ${margin}.`];
}

function showMembers({ id, members }) {
  showList("members", "member", members, (member, card) => {
    const used = member.quota ? member.bytes / member.quota : null;
    const bar = card.querySelector(".bar > span");
    bar.style.width = `${Math.min(100 * used, 100)}%`;
    bar.dataset.tone = used > 0.8 ? "bad" : "accent";
    card.classList.toggle("old", !member.is_current);
    const heard = member.age_ms === null ? "no report" : `last report ${ago(member.age_ms)}`;
    const own = member.id === id ? "serves this page" : "";
    return {
      tone: ROLE_TONES[member.role] ?? "none",
      name: member.name || "not started",
      role: member.role,
      id: member.id,
      note: member.is_current ? own : heard,
      term: count(member.term),
      lag: count(member.lag),
      rate: count(member.rate),
      size: bytes(member.bytes),
      quota: used === null ? "" : `${Math.floor(100 * used)} % of ${bytes(member.quota)}`,
    };
  });
}

function showTraffic({ members, traffic: samples, changes: marks }) {
  const { rate = null, p50_ms: p50 = null, p99_ms: p99 = null } = samples.at(-1) ?? {};
  const counted = members.filter((member) => member.is_current).length;
  setTexts({
    rate: count(rate),
    p50: duration(p50),
    p99: duration(p99),
    coverage: counted === members.length ? "all members" : `${counted} of ${members.length} members`,
  });
  drawChart(element("rate-chart"), { samples, marks, fields: ["rate"], label: compact });
  drawChart(element("latency-chart"), { samples, marks, fields: ["p50_ms", "p99_ms"], label: duration });
}

function showQueues({ user, queues }) {
  const { list, total, is_partial: isPartial } = queues;
  const cut = total > list.length ? `first ${list.length} of ${count(total)}` : "";
  setTexts({ "queues-note": isPartial ? "too many keys: holders may be wrong or missing" : cut });
  const none = user === null ? "None is held" : "None is held that you may read";
  element("queues").dataset.empty = isPartial ? "None found" : none;
  showList("queues", "row", list, ({ kind, name, value, lease, token, renewed, waiting }) => {
    const isLock = kind.endsWith("lock");
    const facts = [
      value && `${isLock ? "held" : "led"} by ${value}`,
      lease && `lease ${lease}`,
      token && `token ${token}`,
      renewed && `renewed ${renewed}`,
    ];
    return {
      tone: isLock ? "accent" : "other",
      name,
      tag: kind,
      text: facts.filter(Boolean).join("  ·  "),
      aside: waiting > 0 ? `${count(waiting)} waiting` : "",
    };
  });
}

/**
 * Gives a list one copy of a template for each item. `describe` returns the tone and the texts of
 * the fields. Elements are reused, so that the selection and the scroll position survive.
 */
function showList(id, template, items, describe) {
  const list = element(id);
  while (list.children.length > items.length) {
    list.lastChild.remove();
  }
  items.forEach((item, at) => {
    const copy = () => element(template).content.firstElementChild.cloneNode(true);
    const row = list.children[at] ?? list.appendChild(copy());
    const texts = describe(item, row);
    row.dataset.tone = texts.tone;
    for (const field of row.querySelectorAll("[data-field]")) {
      setText(field, texts[field.dataset.field] ?? "");
    }
  });
}

function setTexts(texts) {
  for (const [id, text] of Object.entries(texts)) {
    setText(element(id), text);
  }
}

function setText(target, text) {
  if (target.textContent !== text) {
    target.textContent = text;
    // The tooltip has the part that a narrow line cuts off.
    if (target.classList.contains("line")) {
      target.title = text;
    }
  }
}
