// Drives Chromium for TestDashboard in test/admin/dashboard_test.go, which owns the cluster.
//
//   node test/browser.ts CHROMIUM SCREENSHOT-DIRECTORY
//
// Each input line is a JSON object with the name of a step and its argument. The output has a line
// for each: a JSON string with the failure, or an empty one.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { inspect } from "node:util";

import { chromium } from "playwright-core";

import { Dashboard, timeoutMS } from "./dashboard.ts";
import * as faults from "./steps/faults.ts";
import * as pages from "./steps/pages.ts";
import * as session from "./steps/session.ts";

type Step = (dashboard: Dashboard, argument: string) => Promise<void>;
const steps = new Map<string, Step>(Object.entries({ ...session, ...pages, ...faults }));

const [executablePath, screenshotDir = ""] = process.argv.slice(2);
const browser = await chromium.launch({
  executablePath,
  timeout: timeoutMS,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
  ],
});
const context = await browser.newContext({
  viewport: { width: 1360, height: 790 },
  ignoreHTTPSErrors: true,
  reducedMotion: "reduce",
});
context.setDefaultTimeout(timeoutMS);
const dashboard = new Dashboard(await context.newPage(), screenshotDir);

for await (const line of createInterface({ input: process.stdin })) {
  const { name, argument } = JSON.parse(line) as { name: string; argument: string };
  let failure = "";
  try {
    await (steps.get(name) ?? assert.fail(`unknown step ${name}`))(dashboard, argument);
    assert.deepEqual(dashboard.violations, []);
  } catch (error) {
    const text = await dashboard.page.locator("body").innerText();
    failure = `${inspect(error)}\nviolations: ${inspect(dashboard.violations)}\npage:\n${text}`;
    await dashboard.screenshot(`failed-${name}`);
  }
  console.log(JSON.stringify(failure));
}
await browser.close();
