import type { Releases } from "./releases.js";
import type { Renewals } from "./renewals.js";
import type { IdleSessions } from "./sessions.js";
import type { Transport } from "./transport.js";

/** What the calls of one client share. */
export interface Services {
  transport: Transport;
  renewals: Renewals;
  releases: Releases;
  idle: IdleSessions;
}
