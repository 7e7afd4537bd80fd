// Bundles the worker thread into a string, which needs no file at run time, and which an application's bundler leaves intact.

import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { buildSync } from "esbuild";

const { outputFiles } = buildSync({
  absWorkingDir: import.meta.dirname,
  entryPoints: ["src/worker/main.ts"],
  bundle: true,
  platform: "node",
  target: "node26",
  write: false,
});
writeFileSync(join(import.meta.dirname, "dist/worker-source.js"), `exports.WORKER_SOURCE = ${JSON.stringify(outputFiles[0].text)};\n`);
