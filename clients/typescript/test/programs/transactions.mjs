// Runs the commands of e2e/fencing/languages_test.go with pg. The argument is a DSN.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import { checkFence, FENCE_MIGRATION, StaleTokenError } from "latchkey-client";
import pg from "pg";

pg.types.setTypeParser(pg.types.builtins.INT8, Number); // a common setting, which rounds large tokens

const pool = new pg.Pool({ connectionString: process.argv[2] });
const connection = await pool.connect();
let autocommit = false;
let open = false;

await assert.rejects(checkFence(pool, "resource", 1n), /pool\.connect/);

async function run(command, argument) {
  if (command === "autocommit") {
    autocommit = true;
    return;
  }
  if (!open && !autocommit) await connection.query("BEGIN");
  open = !["commit", "rollback"].includes(command);
  if (command === "check") {
    const [token, resource] = argument.split(/ (.*)/);
    await checkFence(connection, resource, BigInt(token));
  } else {
    await connection.query({ migrate: FENCE_MIGRATION, exec: argument }[command] ?? command);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    await run(...line.split(/ (.*)/));
    console.log("ok");
  } catch (error) {
    if (error instanceof StaleTokenError) console.log(`stale ${error.token} ${error.newest}`);
    else if (error instanceof TypeError || error instanceof RangeError) console.log(`invalid ${error.message}`);
    else throw error;
  }
}
connection.release();
await pool.end();
