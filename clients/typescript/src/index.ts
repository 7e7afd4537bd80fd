export { Client } from "./client.js";
export {
  LatchkeyError,
  LockLostError,
  NestedCallError,
  NotAcquiredError,
  PermissionDeniedError,
  RequestError,
  StaleTokenError,
  UnavailableError,
  type LossReason,
} from "./errors.js";
export { checkFence, FENCE_MIGRATION, type Queryable } from "./fence.js";
export type { ClientOptions, Credentials, Grant, LeadOptions, LockOptions, TlsOptions, Work } from "./types.js";
