import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtemp, rm, statfs, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { checkLooks, open, rows, see } from "./browser.js";
import { eventually, startCluster, startNode } from "./server.js";

/** Waits until the console has the result, findings and remedies of latchkey check, and these match a pattern. */
async function agree(page, node, healthy, pattern = /^/) {
  await eventually(async () => {
    const { ok, problems, warnings } = await node.check();
    const lines = (label, findings) => findings.map(({ text, remedy, console: own }) => `${label}: ${text} Remedy: ${own?.text ?? remedy}`);
    const expected = [...lines("Problem", problems), ...lines("Warning", warnings)];
    assert.equal(ok, healthy, expected.join("\n"));
    assert.match(expected.join("\n"), pattern);
    assert.match(await page.locator("#health").textContent(), ok ? /^Healthy/ : /^Not healthy$/);
    const banners = await page.locator("#banners .notice").allTextContents();
    assert.deepEqual(banners.map((banner) => banner.replace(/\. Show the \w+$/, "")), expected);
  }, undefined);
}

test("the console agrees with check about a full disk", { skip: process.getuid() !== 0 && "mounting a volume needs root" }, async (t) => {
  const volume = await mkdtemp(join(tmpdir(), "latchkey-volume-"));
  execFileSync("mount", ["-t", "tmpfs", "-o", "size=256m", "tmpfs", volume]);
  t.after(async () => {
    execFileSync("umount", ["--lazy", volume]); // a later hook stops the node
    await rm(volume, { recursive: true });
  });
  const node = await startNode(t, "--data-dir", join(volume, "data"));
  const page = await open(t, node, "#/cluster");
  await see(page, /^Healthy/);

  const { bavail, bsize } = await statfs(volume);
  await writeFile(join(volume, "filler"), Buffer.alloc(bavail * bsize - (24 << 20)));
  await agree(page, node, false, /disk of n1 is nearly full.*shards reject puts and acquires/s);
  await assert.rejects(node.acquire("ledger", "holder"));
  await see(page.getByRole("table", { name: "Members" }), /^2\d(\.\d)? MiB$/);

  await rm(join(volume, "filler"));
  await agree(page, node, true);
});

test("the console agrees with check about faults of a cluster", async (t) => {
  const [n1, n2, n3] = await startCluster(t, 3, "--election-timeout", "500", "--heartbeat-interval", "50");
  const page = await open(t, n1, "#/cluster");
  await agree(page, n1, true);

  await t.test("paused placement", async () => {
    await eventually(async () => (await n1.send("/api/v1/placement/set", { paused: true })).status, 200);
    await agree(page, n1, true, /Warning: placement is paused/);
  });
  await t.test("alarms", async () => {
    const { header } = await n1.call("/v3/maintenance/status", {});
    const change = async (action) => {
      for (const alarm of ["NOSPACE", "CORRUPT"]) await n1.call("/v3/maintenance/alarm", { action, alarm, memberID: header.member_id });
    };
    await change("ACTIVATE");
    await agree(page, n1, false, /(?=.*NOSPACE alarm)(?=.*CORRUPT alarm)/s);
    await change("DEACTIVATE");
  });
  await t.test("a frozen node", async () => {
    await n3.freeze();
    await agree(page, n1, false, /n3 does not respond/);
    await n3.thaw();
    await agree(page, n1, true);
  });
  await t.test("a node that is down", async () => {
    await n2.kill();
    await agree(page, n1, false, /n2 does not respond.*under-replicated/s);
  });
  await t.test("a lost quorum", async () => {
    await n3.kill();
    await agree(page, n1, false, /no quorum, with 1 of 3/);
  });
  await t.test("no findings remain if the console's own node freezes", async () => {
    await n1.freeze();
    await see(page.locator("#health"), "Node unreachable");
    assert.equal(await page.locator("#banners .notice").count(), 0);
  });
});

test("the cluster page shows zones, versions, the last backup and the traffic", async (t) => {
  const backups = await mkdtemp(join(tmpdir(), "latchkey-backups-"));
  const node = await startNode(t, "--zone", "east", "--backup-url", backups, "--backup-interval", "2s");
  t.after(() => rm(backups, { recursive: true }));
  const page = await open(t, node, "#/cluster");
  const [, version] = /^latchkey_build_info.*version="(.+?)"/m.exec((await node.send("/metrics")).text);
  await eventually(rows(page, "Members", 3, 4), [`east|${version}`]);
  await see(page.getByRole("region", { name: "Last backup" }), /\ds ago/);
  await see(page, "All 0/s");
  await eventually(async () => {
    await node.release(await node.acquire("ledger", "holder"));
    return /All [1-9].*p99 \d/.test(await page.locator("#plots").textContent());
  }, true);
  await checkLooks(page);
});
