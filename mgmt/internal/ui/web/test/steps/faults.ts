// Steps that check how the pages report failures.

import assert from "node:assert/strict";

import type { Dashboard } from "../dashboard.ts";

/** Expects the alert on the page that is already open, and follows it to the next step. */
export async function nodeDown(d: Dashboard, node: string) {
  await d.page.getByRole("alert").getByText("The cluster is degraded").waitFor();
  await d
    .row("Nodes", node)
    .getByText(/^(unreachable|suspect|down)$/)
    .waitFor();
  await d.page.getByRole("link", { name: "Show next steps" }).click();
  await d.heading("Degraded").waitFor();
  await d.see(`Node ${node} is `);
  await d.see(`cfs admin node drain ${node}`);
  await d.see("2 of 3");
  await d.see("no failure is tolerated");
  await d.see(/rebuild .*starts in/i);
  await d.capture("health-degraded");
}

export async function noQuorum(d: Dashboard) {
  await d.heading("Critical").waitFor();
  await d.see("Start or reconnect node 2");
  await d.see("no leader");
  assert.equal(await d.page.getByText("cfs admin node drain").count(), 0);
  await d.open("Nodes and devices");
  await d.row("Devices", "3/0", "unknown").waitFor();
  await d.open("Clients");
  await d.see("The clients are unknown");
  await d.open("Events");
  await d.see("node 3 is down");
  for (const title of await d.page.getByRole("navigation").getByRole("link").allInnerTexts()) {
    await d.open(title);
    await d.capture(`no-quorum-${title.replace(/ .*/, "").toLowerCase()}`);
  }
}

export async function clusterDown(d: Dashboard) {
  await d.heading("Unreachable").waitFor();
  await d.capture("health-unreachable");
  await d.open("Volumes");
  await d.see("The cluster is unavailable");
}

export async function indexBuilding(d: Dashboard) {
  await d.open("Capacity");
  await d.see("The index is not ready yet");
  await d.capture("capacity-building");
}

export async function queriesUnavailable(d: Dashboard) {
  await d.open("SQL console");
  await d.button("Run").click();
  await d.see("Queries are not available");
  await d.see("cfs-query");
}

export async function serverDown(d: Dashboard) {
  await d.open("Health");
  await d.see("No connection to the management server");
}
