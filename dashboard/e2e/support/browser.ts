/** Checks that hold in every test, and steps that several tests take. */
import { basename, join } from "node:path";
import { AxeBuilder } from "@axe-core/playwright";
import { test as base, expect, type Page } from "@playwright/test";

/**
 * Fails a test on any console error, uncaught exception or policy violation. Chromium itself logs each
 * response with an error status, so a test lists those that it provokes in `provoked`, as "STATUS URL".
 */
export const test = base.extend<{ provoked: RegExp[] }>({
  provoked: [
    async ({ page }, use) => {
      const build = process.env.DASHBOARD_BUILD;
      if (build)
        await page.route("**/assets/*", (route) =>
          route.fulfill({ path: join(build, "assets", basename(route.request().url())) }),
        );
      const errors: string[] = [];
      const provoked: RegExp[] = [];
      page.on("pageerror", (error) => errors.push(String(error.stack)));
      page.on("console", (message) => {
        if (message.type() !== "error") return;
        const status = /^Failed to load resource: .*?(\d{3}|net::\w+)/.exec(message.text())?.[1];
        const text = `${status ?? message.text()} ${message.location().url}`;
        if (!status || !provoked.some((pattern) => pattern.test(text))) errors.push(text);
      });
      await use(provoked);
      expect(errors, "errors in the console").toEqual([]);
    },
    { auto: true },
  ],
});

/** Checks what is shown: accessible, no element made from data, and fit for a phone. */
export async function audit(page: Page, name: string) {
  const screenshot = async (variant: string) => {
    const folder = process.env.SCREENSHOTS;
    if (folder)
      await page.screenshot({
        path: join(folder, `${name}-${variant}.png`),
        fullPage: true,
        caret: "initial",
      });
  };
  await expect(page.getByText("Loading…")).toHaveCount(0);
  await expect(page.locator("img[src=x]")).toHaveCount(0);
  // An audit takes seconds, so only a full run checks both themes.
  const bothThemes = process.env.ALL_CASES ?? process.env.SCREENSHOTS;
  const themes = bothThemes ? (["dark", "light"] as const) : (["light"] as const);
  for (const colorScheme of themes) {
    await page.emulateMedia({ colorScheme });
    await screenshot(colorScheme);
    if (process.env.AXE === "off") continue;
    const axe = new AxeBuilder({ page })
      .setLegacyMode()
      .options({ resultTypes: ["violations"], preload: false });
    // The themes differ only in colours.
    const { violations } = await (
      colorScheme === "dark" ? axe.withTags("cat.color").disableRules("color-contrast-enhanced") : axe
    ).analyze();
    const serious = violations.filter(({ impact }) => impact === "serious" || impact === "critical");
    expect(
      serious.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`)),
      `${name}, ${colorScheme}`,
    ).toEqual([]);
  }
  const wide = page.viewportSize()!;
  await page.setViewportSize({ width: 390, height: 800 });
  await screenshot("narrow");
  await expect
    .poll(() => page.evaluate(() => document.documentElement.scrollWidth), `width of ${name}`)
    .toBe(390);
  await page.setViewportSize(wide);
}

export const card = (page: Page, name: string) => page.getByRole("region", { name, exact: true });
export const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });
export const confirm = (page: Page, name: string) =>
  page.getByRole("dialog").getByRole("button", { name, exact: true }).click();
export const openTab = (page: Page, name: string) =>
  page.getByRole("navigation", { name: "Pipeline" }).getByRole("link", { name }).click();
export const openSection = (page: Page, name: string) =>
  page.getByRole("navigation", { name: "Main" }).getByRole("link", { name }).click();

/** Replaces the whole text of an editor. */
export async function write(page: Page, name: string, text: string) {
  await page.getByRole("textbox", { name, exact: true }).press("ControlOrMeta+a");
  await page.keyboard.insertText(text);
}

/** Retypes the line of an editor that contains `old`, keeping its indentation. */
export async function retype(page: Page, old: string, text: string) {
  await page.locator(".cm-line", { hasText: old }).click();
  await page.keyboard.press("End");
  await page.keyboard.press("Shift+Home");
  await page.keyboard.insertText(text);
}
