// Asks the member for its state once a second while the page is visible, and logs the user in.

import { clearState, element, showState, showSummary } from "./view.js";

const PAUSE_MS = 1000;
/** The pause while the login form is shown. The form must go when users are disabled. */
const LOGIN_PAUSE_MS = 5000;
const STATE_TIMEOUT_MS = 3000;
const LOGIN_TIMEOUT_MS = 15_000;
/** The key of the token in the storage of this tab. */
const TOKEN = "kontiki-token";

let timer = 0;
/** The number of the newest request. Answers to earlier ones may be those of another user. */
let newest = 0;
/** The time of the state on the page, or null if there is none. */
let shownAt = null;

const isLoggingIn = () => document.body.dataset.view === "login";

async function refresh() {
  clearTimeout(timer);
  const number = ++newest;
  if (document.hidden && (shownAt !== null || isLoggingIn())) {
    return;
  }
  const token = sessionStorage.getItem(TOKEN);
  element("logout").hidden = token === null;
  const headers = token === null ? {} : { authorization: token };
  const answer = await request("ui/state", { headers }, STATE_TIMEOUT_MS);
  if (number === newest && show(answer)) {
    timer = setTimeout(refresh, isLoggingIn() ? LOGIN_PAUSE_MS : PAUSE_MS);
  }
}

/** Shows an answer. Returns false if another request would get the same refusal. */
function show({ status, body }) {
  if (status === 200) {
    shownAt = new Date();
    showState(body);
    return true;
  }
  if (status === 401) {
    const reason = sessionStorage.getItem(TOKEN) === null ? "This cluster has users." : "Your login has expired.";
    forget();
    if (!isLoggingIn()) {
      showSummary("login", "none", "Log in", `${reason} The page shows what you may read.`);
    }
    return true;
  }
  if (status === 403 || status === 421) {
    forget();
    showSummary("refused", "bad", "Access refused", body.message);
    return false;
  }
  const headline = status === 0 ? "This member is unreachable" : "This member cannot answer";
  const age = shownAt === null ? "" : `The state below is from ${shownAt.toLocaleTimeString()}.`;
  const detail = `${body.message}. ${age} Retrying.`;
  showSummary(shownAt === null ? "loading" : "stale", "bad", headline, detail);
  return true;
}

/** Returns the status and the JSON of a response. The status is 0 if there was none. */
async function request(path, options, timeoutMs) {
  try {
    const response = await fetch(path, { ...options, signal: AbortSignal.timeout(timeoutMs) });
    const isJson = response.headers.get("content-type") === "application/json";
    if (response.ok || isJson) {
      return { status: response.status, body: await response.json() };
    }
    return { status: response.status, body: { message: (await response.text()).trim() } };
  } catch {
    return { status: 0, body: { message: `No answer from ${location.host}` } };
  }
}

function forget() {
  sessionStorage.removeItem(TOKEN);
  element("logout").hidden = true;
  shownAt = null;
  clearState();
}

element("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  const { user, password } = event.target.elements;
  const body = JSON.stringify({ name: user.value, password: password.value });
  password.value = "";
  element("login-error").textContent = "";
  const answer = await request("ui/login", { method: "POST", body }, LOGIN_TIMEOUT_MS);
  if (answer.status === 200) {
    sessionStorage.setItem(TOKEN, answer.body.token);
  } else {
    element("login-error").textContent = answer.body.message.replace("etcdserver: ", "");
  }
  refresh();
});

element("logout").addEventListener("click", () => {
  forget();
  showSummary("loading", "none", "Logging out", "");
  refresh();
});

document.addEventListener("visibilitychange", refresh);
refresh();
