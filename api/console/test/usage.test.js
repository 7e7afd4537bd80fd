import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, open, rows, see } from "./browser.js";
import { base64, eventually, startCluster } from "./server.js";

test("the usage page ranks the whole cluster, and scans only on request", async (t) => {
  const nodes = await startCluster(t, 3, "--initial-splits", "c,jobs/status/1");
  const put = (node, key, size) => node.call("/v3/kv/put", { key: base64(key), value: base64("x".repeat(size)) });
  await put(nodes[0], "bystander/big", 90_000);
  await put(nodes[0], "<img src=x onerror=alert(1)>\n/k", 10);
  await put(nodes[0], [0xff, 0x2f, 0x6b], 1);
  for (let i = 0; i < 30; i++) await put(nodes[i % 3], `jobs/status/${i % 2}`, 10_000);

  const page = await open(t, nodes[0]);
  await page.clock.install();
  let scans = 0;
  page.on("request", (request) => request.url().endsWith("/v1/usage") && scans++);
  await page.getByRole("link", { name: "Usage" }).click();
  await eventually(rows(page, "Live data", 0), ["bystander/", "jobs/", "<img src=x onerror=alert(1)>\\u{a}/", "\\xff/", "Total"]);
  await eventually(rows(page, "History", 0), ["jobs/", "Total"]);
  await checkLooks(page);
  await page.clock.fastForward(20_000);
  await page.getByRole("link", { name: "jobs/" }).first().click();
  await eventually(rows(page, "Writes by prefix", 0, 2), ["jobs/status/|30", "Total|30"]);
  assert.equal(scans, 2);

  await nodes[2].kill();
  await button(page, "Scan again").click();
  await see(page, 'the writes through "n3" are missing');
  await eventually(rows(page, "History", 0, 2), ["jobs/status/|28", "Total|28"]);
});
