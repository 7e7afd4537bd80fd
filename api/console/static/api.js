// Calls the public HTTP APIs of the node that served the page.

import { currentLogin, sessionEvents } from "./session.js";

/**
 * @typedef {object} Entry A holder or a waiter.
 * @property {string} client_id
 * @property {string} [holder_name]
 * @property {string} [value] of an election's candidate
 * @property {string} key
 * @property {number} [held_ms]
 * @property {number} [held_at_least_ms]
 * @property {string} fencing_token
 * @property {string} session_id
 * @property {string} [mode]
 * @property {number} [permits]
 * @property {number} [of]
 * @property {number} holds
 * @property {number} since_epoch_ms 0 for entries of etcd's recipes
 * @property {number} waited_ms
 * @property {number} [waited_at_least_ms]
 * @property {boolean} [standby]
 * @property {number} [remaining_ms]
 * @property {number} [minimum_remaining_ms]
 * @property {string} [metadata]
 */
/** @typedef {{delayed_token?: string, minimum_hold?: boolean, former_holder?: Entry}} Delay A lock delay or a minimum hold whose holder has ended. */
/** @typedef {{waiters: number, standbys?: number, longest_wait_ms?: number, longest_wait_is_lower_bound?: boolean}} Waits */
/** @typedef {Delay & Waits & {lock_key: string, holders: Entry[], holder_count: number}} Summary */
/** @typedef {{locks: Summary[], cursor?: string}} Page */
/** @typedef {Delay & {revision?: string, holders: Entry[], holder_count?: number, waiters: Entry[], unlisted?: number, delayed_ms?: number}} Lock */
/** @typedef {Entry & {event: string, revision: string, age_ms?: number, reason?: string}} LockEvent */
/** @typedef {Entry & {lock_key: string, age_ms: number}} Expiry */
/** @typedef {{expiries: Expiry[], more: boolean, cursor?: string, silent_nodes: number, complete_ms: number}} Expiries */
/** @typedef {{header: {member_id: string}, leader?: string, dbSize: string, dbSizeQuota?: string, errors?: string[]}} Status */
/** @typedef {{ID: string, name?: string, clientURLs?: string[], isLearner?: boolean}} Member */
/** @typedef {{memberID?: string, alarm: string}} Alarm */
/** @typedef {{member_id: string, name: string, learner?: boolean, joining?: boolean, leaving?: boolean}} Replica */
/**
 * @typedef {object} Shard
 * @property {number} id
 * @property {string} [start]
 * @property {string} [end]
 * @property {string} start_base64
 * @property {string} end_base64
 * @property {Replica} [leader]
 * @property {Replica[] | null} replicas
 * @property {number} keys
 * @property {number} bytes
 * @property {number} writes_per_second
 */
/** @typedef {{sources: number[], targets: number[], copied_bytes: number, total_bytes: number, throttled: boolean}} Reshard */
/** @typedef {{shards: Shard[], reshard?: Reshard, stale?: boolean}} Shards */
/** @typedef {{user: string, address: string, held: number, waiting: number}} BudgetClient */
/** @typedef {{name: string, limit: number, used: number, waiting: number, refusals: number, heaviest: BudgetClient[]}} Budget */
/** @typedef {{rows: {name_base64: string, count: number, bytes: number}[], count: number, bytes: number, estimated: boolean}} Ranking */
/** @typedef {{live: Ranking, history: Ranking, writes: Ranking, users: Ranking, window_seconds: number, warnings: string[]}} Usage */
/** @typedef {{text: string, page?: string, prefix?: string, lock?: string, node?: string}} ConsoleRemedy */
/** @typedef {{text: string, remedy: string, console?: ConsoleRemedy}} Finding */
/** @typedef {{member_id: string, zone?: string, responded: boolean, version?: string, free_bytes?: number}} CheckedMember */
/** @typedef {{ok: boolean, node: string, stale: boolean, problems: Finding[], warnings: Finding[], members: CheckedMember[], backups_scheduled: boolean, backup_age_seconds?: number}} Check */
/** @typedef {"login" | "denied" | "unavailable" | "unreachable" | "other"} Failure */

// This exceeds the server's default request timeout, so that the server's own error usually arrives first.
const timeoutMs = 30_000;
// A node reports its status without calling others, so a short limit detects that it has frozen.
const statusMs = 5000;
// The server's limit for a usage scan.
const scanMs = 240_000;

export class ApiError extends Error {
  /**
   * @param {Failure} kind
   * @param {number} status 0 without a response
   * @param {string} message
   */
  constructor(kind, status, message) {
    super(message);
    this.kind = kind;
    this.status = status;
  }

  /**
   * @param {unknown} error
   * @returns {ApiError}
   */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError("other", 0, String(error));
  }
}

/**
 * @param {number} status
 * @param {string} body
 * @returns {ApiError}
 */
function errorOf(status, body) {
  let message = body.trim().slice(0, 500) || `HTTP status ${status}`;
  try {
    const parsed = JSON.parse(body);
    message = String(parsed.error ?? parsed.message ?? message);
  } catch {
    // Proxies and the access checks respond in plain text, or with a page.
    if (status === 502 || status === 504) return new ApiError("unreachable", status, `a proxy reported HTTP status ${status}`);
    if (message.startsWith("<")) message = `HTTP status ${status}`;
  }
  // etcd's gateway reports a missing or outdated token as 400.
  if (status === 401 || /^etcdserver: (user name is empty|revision of auth store is old)$/.test(message)) {
    return new ApiError("login", status, message);
  }
  if (message.startsWith("etcdserver: permission denied")) return new ApiError("denied", status, message);
  return new ApiError(status === 503 ? "unavailable" : "other", status, message);
}

/**
 * Sends a GET, or a POST if there is a body, and returns the response's text.
 * @param {string} path
 * @param {AbortSignal | undefined} signal
 * @param {object} [body]
 * @param {number} [limitMs]
 * @returns {Promise<string>}
 */
async function send(path, signal, body, limitMs = timeoutMs) {
  const login = currentLogin();
  const timeout = AbortSignal.timeout(limitMs);
  let response, text;
  try {
    // The URL is relative, so that a proxy can serve the node under a prefix.
    response = await fetch(`../${path}`, {
      method: body ? "POST" : "GET",
      body: body ? JSON.stringify(body) : null,
      headers: login ? { Authorization: login.token } : {},
      cache: "no-store",
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
    });
    text = await response.text();
  } catch {
    throw new ApiError("unreachable", 0, timeout.aborted ? "the request timed out" : "the connection failed");
  }
  if (response.ok) return text;
  const error = errorOf(response.status, text);
  if (error.kind === "login" && login === currentLogin()) sessionEvents.dispatchEvent(new Event("rejected"));
  throw error;
}

/**
 * @template T
 * @param {string} path
 * @param {AbortSignal | undefined} signal
 * @param {object} [body]
 * @returns {Promise<T>}
 */
async function call(path, signal, body) {
  return parse(await send(path, signal, body));
}

/**
 * @template T
 * @param {string} json
 * @returns {T}
 */
function parse(json) {
  // Tokens and revisions become strings, because a rounded token would name another entry. The pattern
  // cannot match inside a JSON string, whose quotes are escaped.
  return JSON.parse(json.replace(/("(?:fencing_token|delayed_token|revision)":)(\d+)/g, '$1"$2"'));
}

/**
 * @param {string} name
 * @returns {string}
 */
function lockPath(name) {
  // Escaping the first letter distinguishes a lock named "acquire" from the call.
  return `api/v1/locks/${encodeURIComponent(name).replace(/^[a-z]/, (c) => `%${c.charCodeAt(0).toString(16)}`)}`;
}

/**
 * @param {{prefix: string, limit: string, holder?: string, sort?: string, values?: string, details?: string, cursor?: string}} query
 * @param {AbortSignal} signal
 * @returns {Promise<Page>}
 */
export function listLocks(query, signal) {
  return call(`api/v1/locks?${new URLSearchParams(query)}`, signal);
}

/**
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<Lock>}
 */
export async function getLock(name, signal) {
  if (name === "." || name === "..") {
    // Browsers remove these path segments however they are escaped. The list only counts waiters.
    const [first] = (await listLocks({ prefix: `${name}/`, limit: "1", values: "true", details: "true" }, signal)).locks;
    return first?.lock_key === name ? { ...first, waiters: [], unlisted: first.waiters } : { holders: [], waiters: [] };
  }
  return call(`${lockPath(name)}?details=true`, signal);
}

/**
 * @param {{prefix?: string, lock_key?: string, holder?: string, limit: string, cursor?: string}} query
 * @param {AbortSignal} signal
 * @returns {Promise<Expiries>}
 */
export function listExpiries(query, signal) {
  return call(`api/v1/expiries?${new URLSearchParams(query)}`, signal);
}

/**
 * Yields a lock's events from a revision on, and each revision after its events. EventSource cannot send a login.
 * @param {string} name
 * @param {bigint} from
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<LockEvent | bigint>}
 */
export async function* watchLock(name, from, signal) {
  const login = currentLogin();
  const response = await fetch(`../${lockPath(name)}/watch?from=${from}`, { headers: login ? { Authorization: login.token } : {}, cache: "no-store", signal });
  if (!response.ok || !response.body) throw errorOf(response.status, await response.text());
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      if (line.startsWith("id: ")) yield BigInt(line.slice(4));
      else if (line.startsWith("data: ")) yield parse(line.slice(6));
    }
  }
}

/**
 * @param {string} name
 * @param {string} token
 * @param {string} reason
 * @returns {Promise<void>}
 */
export async function forceRelease(name, token, reason) {
  await call("api/v1/locks/force-release", undefined, { lock_key: name, fencing_token: token, reason });
}

/**
 * @param {string} name
 * @param {string} password
 * @returns {Promise<{token: string}>}
 */
export function authenticate(name, password) {
  return call("v3/auth/authenticate", undefined, { name, password });
}

/**
 * Returns the key prefixes that a user's roles may read. The empty prefix stands for all keys.
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
export async function readablePrefixes(name, signal) {
  /** @type {{roles?: string[]}} */
  const user = await call("v3/auth/user/get", signal, { name });
  if (user.roles?.includes("root")) return [""];
  /** @type {{perm?: {permType?: string, key?: string, range_end?: string}[]}[]} */
  const roles = await Promise.all((user.roles ?? []).map((role) => call("v3/auth/role/get", signal, { role })));
  const prefixes = roles.flatMap((role) => role.perm ?? []).flatMap(({ permType, key = "", range_end = "" }) => {
    const start = atob(key);
    const prefixEnd = start.slice(0, -1) + String.fromCharCode(start.charCodeAt(start.length - 1) + 1);
    const unbounded = atob(range_end) === "\0";
    if (permType === "WRITE" || (!unbounded && atob(range_end) < prefixEnd)) return [];
    if (unbounded && start === "\0") return [""];
    return [new TextDecoder().decode(Uint8Array.from(start, (c) => c.charCodeAt(0)))];
  });
  return [...new Set(prefixes)].sort();
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Status>}
 */
export async function getStatus(signal) {
  return parse(await send("v3/maintenance/status", signal, {}, statusMs));
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<{members: Member[]}>}
 */
export function listMembers(signal) {
  return call("v3/cluster/member/list", signal, {});
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<{alarms?: Alarm[]}>}
 */
export function listAlarms(signal) {
  return call("v3/maintenance/alarm", signal, { action: "GET" });
}

/**
 * Returns the node's metrics, which need no login, or undefined if a proxy hides them.
 * @param {AbortSignal} signal
 * @returns {Promise<string | undefined>}
 */
export async function metrics(signal) {
  try {
    const response = await fetch("../metrics", { cache: "no-store", signal: AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]) });
    return response.ok ? await response.text() : undefined;
  } catch {
    return undefined;
  }
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Check>}
 */
export function getCheck(signal) {
  return call("api/v1/check", signal);
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>} whether the node is known to have no leader
 */
export async function lacksLeader(signal) {
  return /^etcd_server_has_leader 0$/m.test((await metrics(signal)) ?? "");
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Shards>}
 */
export function listShards(signal) {
  return call("api/v1/shards", signal);
}

/**
 * @param {AbortSignal} signal
 * @returns {Promise<{budgets: Budget[]}>}
 */
export function listBudgets(signal) {
  return call("api/v1/budgets", signal);
}

/**
 * @param {{prefix_base64: string, window_seconds: number, by_count: boolean}} query
 * @param {AbortSignal} signal
 * @returns {Promise<Usage>}
 */
export async function getUsage(query, signal) {
  return parse(await send("api/v1/usage", signal, query, scanMs + timeoutMs));
}
