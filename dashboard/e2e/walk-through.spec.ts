/** The walk-through of docs/dashboard.md. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { audit, button, card, confirm, openTab, retype } from "./support/browser";
import { withRun } from "./support/run";

const EXAMPLE = join(import.meta.dirname, "../../examples/dashboard");

const test = withRun(() => EXAMPLE);

/** The ids of the rows that the sink has published. */
function publishedIds() {
  const folder = test.info().outputPath("out/dashboard/orders");
  return readdirSync(folder)
    .filter((name) => /^[^._].*\.ndjson$/.test(name))
    .flatMap((name) => readFileSync(join(folder, name), "utf8").split("\n").filter(Boolean))
    .map((line) => (JSON.parse(line) as { id: number }).id);
}

test("a new user finds the slow stage and a bad row, fixes the manifest and replays", async ({
  page,
  link,
  provoked,
}) => {
  await page.goto(link);
  await page.getByRole("link", { name: "shop" }).click();
  await expect(page.getByText("The bottleneck is throttle")).toBeVisible();
  await expect(page.getByRole("button", { name: /^throttle .*Bottleneck/ })).toBeVisible();
  await audit(page, "overview");

  await page.getByRole("button", { name: /^check .*failed/ }).click();
  await page.getByRole("link", { name: "Show failed rows" }).click();
  await expect(card(page, "Failed rows of check")).toBeVisible();
  await button(page, "Inspect").first().click();
  await expect(page.getByRole("dialog")).toContainText("plausible-amount");
  const bad = JSON.parse(await page.getByRole("textbox", { name: "Row" }).innerText()) as {
    id: number;
    amount: number;
  };
  expect(bad.amount).toBeGreaterThan(995);
  await retype(page, '"country"', '"county": "DE",');
  await expect(page.getByText("The row has no column county")).toBeVisible();
  await expect(button(page, "Replay this row…")).toBeDisabled();
  page.once("dialog", (question) => void question.accept());
  await confirm(page, "Close");

  await openTab(page, "Manifest");
  await retype(page, "rate_limit", "rate_limit: {rowsPerSecond: 100000}");
  await retype(page, "plausible-amount", "plausible-amount: amuont <= 1000");
  provoked.push(/^422 .*validate_only/);
  await button(page, "Plan").click();
  await expect(page.locator(".finding-mark")).toContainText("amuont");
  await expect(page.locator("[data-finding]")).toHaveAttribute("data-finding", /`amount`/);
  await audit(page, "findings");
  await retype(page, "plausible-amount", "plausible-amount: amount <= 1000");
  await button(page, "Plan").click();
  await expect(card(page, "Plan")).toContainText("2 to change");
  await audit(page, "plan");
  await button(page, "Apply").click();
  await expect(page.getByText("default · version 2")).toBeVisible();
  await expect(page.getByRole("button", { name: /^check validate Rate \d/ })).toBeVisible();
  await expect(page.getByText("The bottleneck is throttle")).toBeHidden();

  expect(publishedIds()).not.toContain(bad.id);
  await openTab(page, "Dead letters");
  await button(page, "Replay…").click();
  await expect(page.getByText(/Dry run: [1-9][\d,]* rows would be replayed/)).toBeVisible();
  await confirm(page, "Replay");
  await expect(page.getByRole("dialog")).toBeHidden();
  await page.reload();
  await expect(page.getByText(/Latest replay, of ([\d,]+) rows: \1 written, 0 failed again/)).toBeVisible();
  await expect(page.getByText("No open rows match")).toBeVisible();
  await audit(page, "replayed");
  const ids = publishedIds();
  expect(ids).toContain(bad.id);
  expect(new Set(ids).size).toBe(ids.length);
});
