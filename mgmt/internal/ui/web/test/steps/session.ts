// Steps that log in and out, and that check the keyboard and the appearance.

import assert from "node:assert/strict";

import { eventually, hasFocus, type Dashboard } from "../dashboard.ts";

export async function logInWithForm(d: Dashboard, loginURL: string) {
  const { origin, hash } = new URL(loginURL);
  await d.visit(origin);
  await d.heading("Log in").waitFor();
  await d.capture("login");
  const field = d.page.getByLabel("Token");
  assert.ok(await hasFocus(field));
  await field.fill("wrong");
  await field.press("Enter");
  await d.see(/invalid token/i);
  await field.fill(hash.replace("#token=", ""));
  await field.press("Enter");
  await d.heading("Health").waitFor();

  await d.page.reload();
  await d.heading("Health").waitFor();
  assert.equal(await d.page.evaluate(() => document.cookie), "", "scripts can read the cookie");
}

export async function logInWithURL(d: Dashboard, loginURL: string) {
  await d.visit(loginURL);
  await d.heading("Health").waitFor();
  assert.doesNotMatch(d.page.url(), /token/);
}

export async function logOut(d: Dashboard) {
  await d.button("Log out").click();
  await d.heading("Log in").waitFor();
  await d.page.reload();
  await d.heading("Log in").waitFor();
}

export async function readOnlyToken(d: Dashboard) {
  await d.open("Nodes and devices");
  assert.ok(await d.button("Drain node 1").isDisabled());
  assert.equal(await d.page.getByRole("main").locator("button:enabled:not(.sort)").count(), 0);
}

export async function sessionExpired(d: Dashboard) {
  await d.see("Your session has expired");
  assert.equal(await d.page.getByRole("navigation").count(), 0);
}

export async function keyboard(d: Dashboard) {
  const { keyboard } = d.page;
  await d.open("Health");
  await d.page.reload();
  await d.tabTo(d.page.getByRole("link", { name: "Nodes and devices" }));
  await keyboard.press("Enter");
  await eventually(async () => assert.ok(await hasFocus(d.heading("Nodes and devices"))));

  // Enter alone must not confirm a destructive action.
  const drain = d.button("Drain node 1");
  await d.tabTo(drain);
  for (const key of ["Enter", "Escape"]) {
    await keyboard.press("Enter");
    await d.page.getByRole("dialog").waitFor();
    assert.ok(await hasFocus(d.button("Cancel")));
    await keyboard.press(key);
    await d.page.locator("dialog").waitFor({ state: "detached" });
    assert.ok(await hasFocus(drain));
  }
}

export async function darkAndNarrow(d: Dashboard) {
  const background = () => d.page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await d.open("Health");
  await d.button("Switch between light and dark").click();
  assert.notEqual(await background(), light);
  await d.capture("health-dark");

  const wide = d.page.viewportSize() ?? assert.fail("no viewport");
  await d.page.setViewportSize({ width: 400, height: 800 });
  for (const title of await d.page.getByRole("navigation").getByRole("link").allInnerTexts()) {
    await d.open(title);
    await d.capture(`narrow-${title.replace(/ .*/, "").toLowerCase()}`);
  }
  await d.page.setViewportSize(wide);
  await d.button("Switch between light and dark").click();
  assert.equal(await background(), light);
}
