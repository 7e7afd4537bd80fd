// The login form.

import { ApiError, authenticate, lacksLeader } from "./api.js";
import { byId, render } from "./dom.js";
import { notice } from "./parts.js";
import { Poller } from "./poll.js";
import { setLogin } from "./session.js";

const form = byId("login", HTMLFormElement);
const name = byId("login-name", HTMLInputElement);
const password = byId("login-password", HTMLInputElement);
const problem = byId("login-error", HTMLElement);
const submit = byId("login-submit", HTMLButtonElement);

const quorum = new Poller({
  load: lacksLeader,
  show: ({ data }) => render(byId("login-quorum", HTMLElement), data && notice("bad", "No quorum.",
    "This node has no leader, so it cannot log you in. Check that a majority of the members run and reach each other, or open the console of another member.")),
  intervalMs: 3000,
});

/**
 * Shows the form until a login succeeds, or until authentication turns out to be disabled.
 * @param {string} hint
 * @param {() => void} done
 */
export function askForLogin(hint, done) {
  render(byId("login-hint", HTMLElement), hint);
  render(problem);
  form.hidden = false;
  quorum.start();
  name.focus();
  form.onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    const failure = await logIn(name.value, password.value);
    submit.disabled = false;
    password.value = "";
    render(problem, failure);
    if (failure) {
      password.focus();
    } else {
      form.hidden = true;
      form.reset();
      quorum.stop();
      done();
    }
  };
}

/**
 * @param {string} user
 * @param {string} secret
 * @returns {Promise<string>} the message of a failure, or ""
 */
async function logIn(user, secret) {
  try {
    setLogin(user, (await authenticate(user, secret)).token);
    return "";
  } catch (thrown) {
    const { kind, message } = ApiError.from(thrown);
    if (message.includes("authentication is not enabled")) return "";
    if (message.includes("invalid user ID or password")) return "Wrong user or password.";
    return kind === "unavailable" ? `Cannot log in, because the node may have no quorum: ${message}.` : `Cannot log in: ${message}.`;
  }
}
