// The login of this browser tab.
//
// The token is in the tab's session storage, but browsers copy it: to a duplicated or reopened tab, and in the memory of
// a page in the back/forward cache. So each login also names a session, whose ID all tabs share in local storage.
// A logout deletes that ID, which ends every copy.

/** @typedef {{name: string, token: string, session?: string}} Login */

const loginKey = "latchkey.login";
const sessionKey = "latchkey.session";

/** Emits "rejected" when the server demands a new login, and "ended" after a logout in another page. */
export const sessionEvents = new EventTarget();

/** @type {Login | undefined} */
let login = withStorage(() => JSON.parse(sessionStorage.getItem(loginKey) ?? "null") ?? undefined);
if (!login?.session || hasEnded()) forgetLogin();

/**
 * Returns the result of use, or undefined if the browser blocks storage. A login then lasts until the user leaves the page.
 * @template T
 * @param {() => T} use
 * @returns {T | undefined}
 */
function withStorage(use) {
  try {
    return use();
  } catch {
    return undefined;
  }
}

function hasEnded() {
  return login?.session !== undefined && login.session !== withStorage(() => localStorage.getItem(sessionKey));
}

/** @returns {Login | undefined} */
export function currentLogin() {
  return hasEnded() ? undefined : login;
}

/**
 * @param {string} name
 * @param {string} token
 */
export function setLogin(name, token) {
  const session = withStorage(() => {
    // Browsers offer randomUUID only with TLS.
    const id = localStorage.getItem(sessionKey) ?? crypto.getRandomValues(new Uint32Array(4)).join("-");
    localStorage.setItem(sessionKey, id);
    return id;
  });
  login = session ? { name, token, session } : { name, token };
  if (session) withStorage(() => sessionStorage.setItem(loginKey, JSON.stringify(login)));
}

/** Drops this tab's login. */
export function forgetLogin() {
  login = undefined;
  withStorage(() => sessionStorage.removeItem(loginKey));
}

/** Ends the logins of all tabs. */
export function endSession() {
  withStorage(() => localStorage.removeItem(sessionKey));
}

window.addEventListener("storage", () => {
  if (hasEnded()) sessionEvents.dispatchEvent(new Event("ended"));
});
window.addEventListener("pageshow", ({ persisted }) => {
  // Without storage, a cached page cannot know of a logout.
  if (persisted && login && (!login.session || hasEnded())) sessionEvents.dispatchEvent(new Event("ended"));
});
