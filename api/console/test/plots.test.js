import assert from "node:assert/strict";
import { test } from "node:test";
import { button, checkLooks, logIn, open, see } from "./browser.js";
import { eventually, startNode } from "./server.js";

/** Returns the height of the newest sample of a plot's first series, as a fraction of the plot's height. */
function newestHeight(plot) {
  return plot.getByRole("img").evaluate((image) => {
    const { right, bottom, height } = image.getBoundingClientRect();
    const area = image.querySelector("[style*=clip-path]");
    let filled = 0;
    while (document.elementsFromPoint(right - 2, bottom - 1 - filled).includes(area)) filled++;
    return filled / height;
  });
}

const axis = (plot) => plot.locator(".axis span").allTextContents();

/** Opens the plots on a fake clock. Each sample of the metrics adds the fast and slow requests that nextSample returns. */
async function openPlots(t, nextSample) {
  const node = await startNode(t);
  const page = await open(t, node);
  const counts = { fast: 0, slow: 0 };
  await page.route("**/metrics", (route) => {
    const { fast, slow } = nextSample();
    counts.fast += fast;
    counts.slow += slow;
    const all = counts.fast + counts.slow;
    return route.fulfill({
      body: [[0.001, 0], [0.002, counts.fast], [4.096, counts.fast], [8.192, all], ["+Inf", all]]
        .map(([le, n]) => `etcd_server_request_duration_seconds_bucket{success="true",type="Txn",le="${le}"} ${n}`).join("\n"),
    });
  });
  await page.clock.install();
  await page.goto(`${node.url}/ui/#/cluster`);
  await page.reload();
  const [rate, latency] = ["Rate", "Latency"].map((name) => page.getByRole("region", { name, exact: true }));
  /** Takes samples until a condition holds. */
  const sampleUntil = (read, expected) => eventually(async () => {
    await page.clock.fastForward(3000);
    return read();
  }, expected);
  return { page, rate, latency, sampleUntil };
}

test("the plots have axes, and their scales recover from a failover", async (t) => {
  const queued = [];
  const { page, rate, latency, sampleUntil } = await openPlots(t, () => queued.shift() ?? { fast: 30, slow: 0 });
  await sampleUntil(() => latency.count(), 1);
  assert.deepEqual(await axis(latency), ["0.1 ms", "1 ms", "10 ms"]);

  queued.push({ fast: 0, slow: 30_000 });
  await sampleUntil(async () => /peak 8.*p99 2 ms/.test(await latency.textContent()), true);
  assert.deepEqual(await axis(latency), ["0.1 ms", "1 ms", "10 ms", "100 ms", "1 s", "10 s"]);
  await latency.scrollIntoViewIfNeeded();
  assert.ok(await newestHeight(latency) > 0.2, "normal latency is invisible beside the spike");
  await checkLooks(page);

  await sampleUntil(() => axis(latency), ["0.1 ms", "1 ms", "10 ms"]);
  await see(latency, /peak 8.2 s/);
  assert.ok(parseFloat((await axis(rate)).at(-1).replace(",", "")) < 500, "the burst still sets the scale");
  for (const plot of [rate, latency]) {
    await see(plot, "▲ exceeds the scale");
    assert.equal(await plot.locator(".clipped").count(), 1);
  }
});

test("the rate's scale covers a short plateau, however old it is", async (t) => {
  let samples = 0;
  const { rate, sampleUntil } = await openPlots(t, () => {
    samples++;
    return { fast: samples > 5 && samples <= 9 ? 870 : 30, slow: 0 };
  });
  await sampleUntil(async () => samples > 60, true);
  const top = parseFloat((await axis(rate)).at(-1));
  assert.ok(top >= 100, `the scale ends at ${top}/s`);
});

test("requests that the node refuses to the console are not plotted as failures", async (t) => {
  const node = await startNode(t, "--bcrypt-cost", "4");
  await node.enableAuth({ oncall: ["jobs/"] });
  for (const name of ["jobs/a", "jobs/b"]) await node.acquire(name, "holder");
  await node.call("/v3/kv/compaction", { revision: (await node.acquire("jobs/c", "holder")).revision });
  const page = await open(t, node, "#/cluster");
  await logIn(page, "oncall");
  await see(page, "Failed 0/s");
  const failures = () => page.getByRole("region", { name: "Rate" }).locator("[style*=clip-path]").last()
    .evaluate((area) => area.style.clipPath.split(",").some((point) => !/ 100%\)?$/.test(point)));
  const nextSamples = async () => {
    for (let i = 0; i < 2; i++) await page.waitForResponse("**/metrics");
  };

  // The list is denied, and the lock's history is compacted.
  await page.goto(`${node.url}/ui/#/locks?prefix=secret&lock=jobs/a`);
  await page.waitForResponse((response) => response.status() === 410);
  await see(page, "You may not list the locks with this prefix");
  await button(page, "Force-release holder").click();
  await node.release({ ...(await node.call("/api/v1/locks/jobs%2Fa")).holders[0], lock_key: "jobs/a" });
  await page.getByLabel("Reason").fill("too late");
  await button(page, "Force-release").click();
  await see(page, "is no longer in the queue");
  await page.getByRole("link", { name: "Cluster" }).click();
  await nextSamples();
  assert.equal(await failures(), false);

  await node.send("/v3/lease/revoke", { ID: "1" });
  await eventually(failures, true);
});
