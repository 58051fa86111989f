import assert from "node:assert/strict";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import type { Locator, Page } from "playwright-core";

/** Bounds every wait. */
export const timeoutMS = 60_000;

/** The dashboard in a browser tab. It finds elements by role and name, as a user does. */
export class Dashboard {
  /** Console errors, exceptions, alert boxes and requests to other origins. */
  readonly violations: string[] = [];
  readonly page: Page;
  private readonly screenshotDir: string;
  private readonly origins = new Set<string>();

  constructor(page: Page, screenshotDir: string) {
    this.page = page;
    this.screenshotDir = screenshotDir;

    page.on("console", (message) => {
      // Chromium logs each failed request. Steps provoke API errors and kill the server, and then
      // check the page's reaction.
      const text = message.text();
      const provoked = message.location().url.includes("/api/v1/") || text.includes("net::ERR_");
      if (message.type() === "error" && !provoked) this.violations.push(text);
    });

    page.on("request", (request) => {
      const { origin } = new URL(request.url());
      if (!this.origins.has(origin)) this.violations.push(`request to ${request.url()}`);
    });
    page.on("pageerror", (error) => this.violations.push(String(error.stack)));
    page.on("dialog", (dialog) => {
      this.violations.push(`a script opened a dialog: ${dialog.message()}`);
      void dialog.dismiss();
    });
  }

  async visit(url: string): Promise<void> {
    this.origins.add(new URL(url).origin);
    await this.page.goto(url);
  }

  /** Follows a link of the navigation. */
  async open(title: string): Promise<void> {
    await this.page.getByRole("navigation").getByRole("link", { name: title }).click();
    await this.heading(title).waitFor();
  }

  heading(name: string): Locator {
    return this.page.getByRole("heading", { name, exact: true });
  }

  button(name: string): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  /** Returns the rows of a table that have a cell for each of the texts. */
  row(table: string, ...cells: string[]): Locator {
    return cells.reduce(
      (rows, name) => rows.filter({ has: this.page.getByRole("cell", { name, exact: true }) }),
      this.page.getByRole("table", { name: table, exact: true }).getByRole("row"),
    );
  }

  /** Waits until the page's content shows a text. */
  async see(text: string | RegExp): Promise<void> {
    await this.page.getByRole("main").getByText(text).first().waitFor();
  }

  /** Opens an action's dialog, fills in its fields by label, and confirms. */
  async submit(title: string, fields: Record<string, string> = {}): Promise<Locator> {
    await this.button(title).click();
    const dialog = this.page.getByRole("dialog", { name: title });
    for (const [label, text] of Object.entries(fields)) await dialog.getByLabel(label).fill(text);
    await dialog.getByRole("button").last().click();
    return dialog;
  }

  /** Is like submit, and waits until the action has succeeded. */
  async act(title: string, fields: Record<string, string> = {}): Promise<void> {
    const dialog = await this.submit(title, fields);
    await eventually(async () => assert.deepEqual(await dialog.allInnerTexts(), []));
  }

  /** Presses Tab until an element has the focus, and checks that the focus is visible. */
  async tabTo(target: Locator): Promise<void> {
    await target.waitFor();
    for (let presses = 0; !(await hasFocus(target)); presses++) {
      assert.ok(presses < 60, "Tab does not reach the element");
      await this.page.keyboard.press("Tab");
    }
    assert.equal(await target.evaluate((e) => getComputedStyle(e).outlineStyle), "solid");
  }

  /** Waits until nothing is loading, checks that the page fits the window, and saves a picture. */
  async capture(name: string): Promise<void> {
    await this.page.locator("[aria-busy=true]").first().waitFor({ state: "detached" });
    await eventually(async () => {
      const excess = await this.page.evaluate(() => document.body.scrollWidth - innerWidth);
      assert.ok(excess <= 0, `${name} is ${excess} pixels wider than the window`);
    });
    await this.screenshot(name);
  }

  async screenshot(name: string, fullPage = true): Promise<void> {
    const file = path.join(this.screenshotDir, `${name}.png`);
    // Hiding the caret would need an inline style, which the page's policy forbids.
    await this.page.screenshot({ path: file, fullPage, caret: "initial" });
  }
}

export function hasFocus(target: Locator): Promise<boolean> {
  return target.evaluate((element) => element === document.activeElement);
}

/** Repeats a check until it does not throw. */
export async function eventually(check: () => Promise<void>): Promise<void> {
  const deadline = Date.now() + timeoutMS;
  for (;;) {
    try {
      await check();
      return;
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(100);
  }
}
