// The login of this browser tab.

/** @typedef {{name: string, token: string}} Login */

const storageKey = "latchkey.login";

/** @type {Login | undefined} */
let login;
try {
  login = JSON.parse(sessionStorage.getItem(storageKey) ?? "null") ?? undefined;
} catch {
  // Without storage, a login lasts until the page is reloaded.
}

/** Emits "rejected" when the server demands a new login. */
export const sessionEvents = new EventTarget();

/** @returns {Login | undefined} */
export function currentLogin() {
  return login;
}

/** @param {Login | undefined} value */
export function setLogin(value) {
  login = value;
  try {
    if (value) sessionStorage.setItem(storageKey, JSON.stringify(value));
    else sessionStorage.removeItem(storageKey);
  } catch {
    // As above.
  }
}
