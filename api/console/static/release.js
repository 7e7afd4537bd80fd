// The dialog that confirms a force-release.

import { ApiError, forceRelease } from "./api.js";
import { byId, render } from "./dom.js";
import { clientName, fact, userLines, userText } from "./parts.js";

/** @import { Entry } from "./api.js" */
/** @typedef {{kind: "holder" | "waiter" | "delay" | "minimum", name: string, token: string, entry?: Entry}} Target */

const texts = {
  holder: {
    title: "Force-release this lock?",
    action: "Force-release",
    warning: "This does not stop the holder. Unless the protected resource checks fencing tokens, the next holder may work at the same time.",
    done: "Force-released",
  },
  waiter: {
    title: "Remove this waiter?",
    action: "Remove waiter",
    warning: "The waiter's request fails. If the waiter has acquired the lock meanwhile, it loses the lock but is not stopped.",
    done: "Removed the waiter with",
  },
  minimum: {
    title: "Lift the minimum hold?",
    action: "Lift minimum",
    warning: "The lock becomes available at once, also during a lock delay. A scheduled job can then run again on another host.",
    done: "Lifted the minimum hold of",
  },
  delay: {
    title: "Lift the lock delay?",
    action: "Lift delay",
    warning: "The next waiter gets the lock at once, while requests of the previous holder may still be in flight.",
    done: "Lifted the delay of",
  },
};

const dialog = byId("release", HTMLDialogElement);
const reason = byId("release-reason", HTMLInputElement);
const problem = byId("release-error", HTMLElement);
const submit = byId("release-submit", HTMLButtonElement);

/**
 * The target is fixed when the dialog opens, so a lock that changes hands meanwhile keeps its new holder.
 * @type {{target: Target, done: (message: string) => void} | undefined}
 */
let pending;

/**
 * @param {Target} target
 * @param {(message: string) => void} done called with the outcome, unless the dialog shows it
 */
export function confirmRelease(target, done) {
  pending = { target, done };
  const { kind, name, token, entry } = target;
  const text = texts[kind];
  render(byId("release-title", HTMLElement), text.title);
  render(byId("release-warning", HTMLElement), text.warning);
  render(byId("release-target", HTMLElement),
    fact("Lock", userText(name)),
    entry && fact("Client", clientName(entry)),
    entry?.metadata && fact("Metadata", userLines(entry.metadata)),
    fact("Token", token));
  render(submit, text.action);
  render(problem);
  submit.disabled = false;
  reason.value = "";
  dialog.showModal();
  reason.focus();
}

export function closeRelease() {
  dialog.close();
  // The next user of this tab may not be allowed to read these.
  render(byId("release-target", HTMLElement));
  reason.value = "";
}

/**
 * @param {ApiError} error
 * @returns {string}
 */
function explain(error) {
  if (error.kind === "denied") return "Permission denied. A force-release needs read and write permission for the lock.";
  if (error.status >= 400 && error.status < 500) return `The request was rejected: ${error.message}.`;
  return `The outcome is unknown: ${error.message}. It is safe to try again.`;
}

/** @returns {Promise<void>} */
async function send() {
  const request = pending;
  if (!request) return;
  if (!reason.value.trim()) {
    render(problem, "Enter a reason.");
    return;
  }
  const { kind, name, token } = request.target;
  const stillOpen = () => dialog.open && pending === request;
  let message = `${texts[kind].done} token ${token}.`;
  submit.disabled = true;
  render(problem);
  try {
    await forceRelease(name, token, reason.value.trim());
  } catch (thrown) {
    const error = ApiError.from(thrown);
    const gone = error.status === 403 && error.message.startsWith("latchkey:");
    message = gone ? `Token ${token} is no longer in the queue. This request changed nothing.` : explain(error);
    if (!gone && stillOpen()) {
      render(problem, message);
      submit.disabled = false;
      reason.focus();
      return;
    }
  }
  if (stillOpen()) dialog.close();
  request.done(message);
}

byId("release-cancel", HTMLButtonElement).addEventListener("click", closeRelease);
byId("release-form", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  void send();
});
