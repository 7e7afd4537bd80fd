// Checks fencing tokens in PostgreSQL, on the table that the other clients use.

import { StaleTokenError } from "./errors.js";
import { asInt64, asObject } from "./json.js";

/** Creates the table of `checkFence`. */
export const FENCE_MIGRATION = `CREATE TABLE IF NOT EXISTS latchkey_fence (
\tresource           TEXT   PRIMARY KEY,
\tlast_fencing_token BIGINT NOT NULL CHECK (last_fencing_token > 0)
);
`;

// The insert takes the same table lock, but only this statement fails outside a transaction.
const REQUIRE_TRANSACTION = "LOCK TABLE latchkey_fence IN ROW EXCLUSIVE MODE";
const NO_TRANSACTION = "25P01";

// The result is text, because many programs have pg parse a BIGINT as a number, which rounds it.
const RAISE_TOKEN = `INSERT INTO latchkey_fence AS f (resource, last_fencing_token) VALUES ($1, $2)
ON CONFLICT (resource) DO UPDATE
SET last_fencing_token = GREATEST(f.last_fencing_token, EXCLUDED.last_fencing_token)
RETURNING last_fencing_token::text AS newest`;

const MAX_TOKEN = 2n ** 63n - 1n;

/** One connection to PostgreSQL, such as pg's `Client` or the result of `pool.connect()`. */
export interface Queryable {
  query(text: string, values: string[]): Promise<{ rows: unknown[] }>;
}

/**
 * Records a resource's token in the connection's transaction, or rejects with StaleTokenError if it has a higher one.
 * Await it after BEGIN and before the transaction reads or writes the resource, and roll back after any error.
 * The resource's row stays locked until the transaction ends.
 */
export async function checkFence(connection: Queryable, resource: string, token: bigint): Promise<void> {
  if (typeof asObject(connection).query !== "function" || "idleCount" in connection) {
    throw new TypeError("checkFence needs the connection of the write's transaction; with a pool, get one from pool.connect()");
  }
  if (typeof resource !== "string") throw new TypeError("resource must be a string");
  if (typeof token !== "bigint") throw new TypeError("token must be a bigint; convert a token's text with BigInt(text)");
  if (token < 1n || token > MAX_TOKEN) throw new RangeError(`token must be from 1 to ${MAX_TOKEN}, not ${token}`);
  try {
    await connection.query(REQUIRE_TRANSACTION, []);
  } catch (error) {
    if (asObject(error).code !== NO_TRANSACTION) throw error;
    throw new TypeError("checkFence must run in the write's transaction; send BEGIN first", { cause: error });
  }
  const { rows } = await connection.query(RAISE_TOKEN, [resource, String(token)]);
  const newest = asInt64(asObject(rows[0]).newest);
  if (newest > token) throw new StaleTokenError(resource, token, newest);
  if (newest !== token) throw new TypeError("the connection's query method must return rows as pg does");
}
