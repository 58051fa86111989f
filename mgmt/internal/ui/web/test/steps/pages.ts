// Steps that use each page. test/admin/dashboard_test.go creates the files that they expect.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";

import { eventually, type Dashboard } from "../dashboard.ts";

/** The names in /names, as the page must show them. */
const hostileNames = [
  "<img src=x onerror=alert(1)>",
  `"double" 'single'`,
  "=1+1",
  String.raw`report\u202efdp.exe`,
  String.raw`two\nlines`,
  String.raw`bad\xff`,
];

export async function emptyPages(d: Dashboard) {
  await d.open("Replication");
  await d.see("This cluster has one site");
  await d.open("Capacity");
  await d.see("Nothing here uses space");
  await d.open("Volumes");
  await d.see("No snapshots");
  await d.capture("volumes-empty");
}

export async function health(d: Dashboard) {
  await d.open("Health");
  await d.heading("Healthy").waitFor();
  await d.see("3 of 3");
  await d.see("File data has no backup");
  await d.act("Mute file-backup-old", { Note: "a <b>test</b>" });
  await d.row("Muted warnings", "file-backup-old", "a <b>test</b>").waitFor();
  await d.capture("health-muted");
  await d.act("Unmute file-backup-old");
  await d.page.getByRole("link", { name: "file-backup-old" }).waitFor();
  // The workload makes each chart show a value, and the arrow keys select an earlier one.
  for (const [name, value] of Object.entries({
    Throughput: /^[1-9].*B\/s$/,
    Operations: /^[1-9]/,
    Latency: /^[1-9].*s$/,
  })) {
    await d.page
      .getByRole("region", { name, exact: true })
      .getByRole("listitem")
      .getByText(value)
      .first()
      .waitFor();
  }
  await d.capture("health");
  await d.tabTo(d.page.getByRole("img", { name: "Throughput over time" }));
  await d.page.keyboard.press("ArrowLeft");
  await d.page
    .getByRole("region", { name: "Throughput" })
    .locator("header")
    .getByText(/\d\d:\d\d/)
    .waitFor();
}

export async function clients(d: Dashboard) {
  await d.open("Clients");
  await d
    .row("Clients", "client")
    .getByText(/^127\.0\.0\.\d+:\d+$/)
    .waitFor();
  await d
    .row("Active users", "uid 0")
    .getByText(/^[1-9].*B\/s$/)
    .first()
    .waitFor();
  await d.row("Active jobs", "unit:<img src=x onerror=alert(1)>.scope", "uid 1000").waitFor();
  await d.capture("clients");
}

export async function deletedFiles(d: Dashboard) {
  await d.open("Deleted files");
  await d.page.getByLabel("At or below").fill("/names");
  await d.page.keyboard.press("Enter");
  await eventually(async () => {
    await d.button("Refresh").click();
    for (const name of hostileNames) {
      await d
        .row("Deleted files", "removed", `/names/${name}/file`, "uid 0")
        .getByText("cfs admin snapshot restore cfs:/names before")
        .waitFor({ timeout: 1000 });
    }
  });
  await d.see("recording had not begun");
  await d.capture("deleted");
}

export async function events(d: Dashboard) {
  await d.open("Events");
  await d.see("replication resume");
  await d.capture("events");
  await d.page.getByLabel("Filter Events").fill("VOLUME /datasets");
  for (const want of [
    ["remove", "set", "create"],
    ["create", "set", "remove"],
  ]) {
    await eventually(async () => {
      const rows = await d.row("Events", "command").allInnerTexts();
      assert.deepEqual(
        rows.map((text) => /volume (\w+)/.exec(text)?.[1]),
        want,
      );
    });
    await d.button("Time").click();
  }
  await d.capture("events-filtered");
}

export async function capacity(d: Dashboard) {
  await d.open("Capacity");
  // The conflict made the seventh and eighth file in /home, after all other files were committed.
  await eventually(async () => {
    await d.button("Refresh").click();
    await d.row("By directory", "home", "8").waitFor({ timeout: 1000 });
  });
  await d.row("By user", "uid 61001").waitFor();
  await d
    .row("On the devices", "live files")
    .getByText(/^[1-9].* MiB$/)
    .waitFor();
  await d.capture("capacity");

  const treemap = d.page.getByRole("group", { name: "Treemap" });
  await treemap.getByRole("link", { name: "datasets" }).press("Enter");
  const area = async (name: string) => {
    const box = await treemap.getByRole("link", { name }).boundingBox();
    return box ? box.width * box.height : NaN;
  };
  const ratio = (await area("images")) / (await area("speech"));
  assert.ok(Math.abs(ratio - 2) < 0.1, `a directory of twice the size has ${ratio} times the area`);

  await d.page.getByRole("link", { name: "All files" }).click();
  await d.row("By directory", "names").getByRole("link").click();
  for (const name of hostileNames) await d.row("By directory", name).waitFor();
  await d.capture("capacity-names");
  await d
    .row("By directory", String.raw`bad\xff`)
    .getByRole("link")
    .click();
  await d.row("By directory", "file").waitFor();
}

export async function volumes(d: Dashboard) {
  const path = "/<b>new";
  await d.open("Volumes");
  const dialog = await d.submit("Create volume", { Path: path, "Byte quota": "much" });
  await dialog.getByRole("alert").getByText(`invalid value "much"`).waitFor();
  await d.page.keyboard.press("Escape");

  await d.act("Create volume", { Path: path, "Byte quota": "1.5GiB" });
  await d.row("Volumes", path, "1.5 GiB", "ready").waitFor();
  await d.act(`Set quota of ${path}`, { "Inode quota": "2k" });
  await d.row("Volumes", path, "1.5 GiB", "2,000").waitFor();
  await d.act("Take snapshot", { Path: path, Name: "first" });
  await d.row("Snapshots", path, "first").waitFor();
  await d.act("Set schedule", {
    Path: "/home",
    Name: "daily",
    Interval: "1d",
    "Snapshots to keep": "14",
  });
  await d.row("Snapshot schedules", "/home", "daily", "1 d", "14").waitFor();
  await d.capture("volumes");

  await d.act("Remove schedule daily of /home");
  await d.see("No schedules");
  await d.act(`Delete snapshot first of ${path}`);
  await d.row("Snapshots", path).waitFor({ state: "detached" });
  await d.act("Remove volume /datasets");
  await d.row("Volumes", "/datasets").waitFor({ state: "detached" });
}

export async function teams(d: Dashboard) {
  const key = "a".repeat(32);
  await d.open("Teams");
  await d.act("Create grant", { Name: "vision", "Writable paths": "/home\n" });
  await d.act("Change grant vision", { "Read-only paths": "/<b>new", Operations: "2k" });
  await d.row("Grants", "vision", "/home", "/<b>new", "2,000/s").waitFor();
  await d.page.getByRole("combobox").selectOption("/home");
  await d.act("Set user quota", { Owner: "default", "Byte quota": "1.5GiB" });
  await d.row("User and group quotas", "user", "61002", "1.5 GiB").waitFor();
  await d.act("Limit a client", { Key: key, Operations: "500" });
  await d.row("Client limits", key, "500/s").waitFor();
  await d.capture("teams");

  await d.act("Remove quota of user default");
  await d.act(`Remove limit of ${key}`);
  await d.act("Remove grant vision");
  await d.see("No grants");
  await d.see("No client limits");
}

export async function replication(d: Dashboard) {
  await d.open("Replication");
  await d.row("Conflicts", "/home/plan.txt", "name").waitFor();
  await d.see("Streaming");
  await d.capture("replication");
  await d.act("Pause replication");
  await d.see("paused here");
  await d.act("Resume replication");
  await d.see("Streaming");
}

export async function slowOperations(d: Dashboard) {
  await d.open("Slow operations");
  const waterfall = d.page.getByRole("table", { name: "Waterfall" });
  await waterfall.waitFor();
  await d.capture("slow-operations");
  await d.page.getByLabel("Kind").fill("replication");
  await d.page.keyboard.press("Enter");
  await d.row("Waterfall", "replication").waitFor();
  assert.ok((await waterfall.getByRole("img").count()) > 1, "the waterfall has no stages");
}

async function runQuery(d: Dashboard, sql: string) {
  await d.page.getByRole("textbox", { name: "SQL" }).fill(sql);
  await d.page.keyboard.press("Control+Enter");
}

export async function sqlConsole(d: Dashboard) {
  await d.open("SQL console");
  const examples = await d.page.getByRole("group", { name: "Examples" }).getByRole("button").all();
  assert.ok(examples.length > 0);
  for (const example of examples.reverse()) {
    await example.click();
    await d.button("Run").click();
    await d.see(/^[1-9]\d* rows? in/);
  }
  await d.capture("sql");

  await runQuery(d, "SELECT no_such_column FROM files");
  await d.page.getByRole("alert").getByText("no_such_column").waitFor();

  await runQuery(
    d,
    "SELECT name, -1 AS n FROM files WHERE regexp_full_match(path, '/names/[^/]+')",
  );
  for (const name of hostileNames) await d.row("Result", name).waitFor();
  const [download] = await Promise.all([
    d.page.waitForEvent("download"),
    d.button("Download CSV").click(),
  ]);
  const lines = (await readFile(await download.path(), "utf8")).split("\r\n");
  for (const line of ["name,n", "'=1+1,-1", `"""double"" 'single'",-1`]) {
    assert.ok(lines.includes(line), `the CSV file lacks ${line}: ${lines.join("|")}`);
  }
}

export async function drainDevice(d: Dashboard, device: string) {
  await d.open("Nodes and devices");
  await d.act(`Drain device ${device}`);
  await d.row("Jobs", device, "drain").getByRole("progressbar").waitFor();
  await d.capture("nodes");
  await d.row("Jobs", device, "drain", "done").getByText("100%").waitFor();
  await d.row("Devices", device, "removed").waitFor();
}

export async function replaceDevice(d: Dashboard, path: string) {
  const title = "Replace device 1/0";
  const dialog = await d.submit(title, { "Path of the new device": `${path}-missing/device` });
  await dialog.getByRole("alert").getByText(`${path}-missing`).waitFor();
  await d.capture("replace-failed");
  await d.page.keyboard.press("Escape");

  await d.act(title, { "Path of the new device": path });
  await d.row("Devices", path, "up").waitFor();
  await d.row("Devices", "1/0", "removed").waitFor();
  await d.act("Scrub all devices");
}

/** Saves the health page for hack/pictures.sh. */
export async function picture(d: Dashboard, name: string) {
  await d.heading("Healthy").waitFor();
  await d.capture(name);
}

/** Saves the slowest fsync, which has stages on the mount and the servers, for hack/pictures.sh. */
export async function slowPicture(d: Dashboard, name: string) {
  await d.open("Slow operations");
  await d.page.getByLabel("Kind").fill("fsync");
  await d.page.keyboard.press("Enter");
  await d.row("Waterfall", "fsync").waitFor();
  await d.screenshot(name, false); // A waterfall can be many windows high.
}
