import { expect } from "@playwright/test";
import { audit, button, card, confirm, retype, write } from "../support/browser";
import { test } from "../support/cluster";

test("dead letters are queried, corrected, replayed and purged", async ({ page, open, provoked }) => {
  await open("/dead-letters");
  await audit(page, "failing-pipelines");
  await page.getByRole("link", { name: "clicks" }).click();
  await button(page, "check").click();
  const inspect = button(page, "Inspect");
  await expect(inspect).toHaveCount(12);
  await expect(card(page, "Failed rows of check")).toContainText("<img src=x onerror=alert(1)>");

  await button(page, "Run query").click();
  await expect(card(page, "Result")).toContainText(/check.*12/);
  provoked.push(/^422 .*query/);
  await write(page, "SQL", "SELECT nonsense FROM dead_letters");
  await page.keyboard.press("ControlOrMeta+Enter");
  await expect(page.getByRole("alert")).toContainText("nonsense");
  await audit(page, "dead-letters");

  await inspect.first().press("Enter");
  await expect(card(page, "Row")).toContainText('"big": 9007199254740993');
  await audit(page, "dead-letter");
  await page.keyboard.press("Escape");
  await expect(inspect.first()).toBeFocused();

  await card(page, "Failed rows of check")
    .getByRole("row")
    .filter({ has: page.getByRole("cell", { name: "11", exact: true }) })
    .getByRole("button")
    .click();
  await retype(page, '"id": 11', '"id": 1100,');
  // Playwright declines to discard the correction.
  await page.keyboard.press("Escape");
  await page.keyboard.press("Escape");
  await confirm(page, "Replay this row…");
  await expect(page.getByText("Dry run: 1 row would be replayed")).toBeVisible();
  await confirm(page, "Replay");
  await expect(page.getByText("Latest replay, of 1 row: 1 written, 0 failed again")).toBeVisible();
  await expect(inspect).toHaveCount(11);

  await page.getByLabel("SQL condition").fill(`row_json LIKE '%"id":3,%'`);
  await button(page, "Purge…").click();
  await expect(page.getByText("1 row would be deleted", { exact: true })).toBeVisible();
  await confirm(page, "Delete permanently");
  await expect(card(page, "By step and reason").getByRole("cell").nth(2)).toHaveText("10");
  // The dialog closes after all lists are refreshed. Until then, the page behind it ignores typing.
  await expect(page.getByRole("dialog")).toHaveCount(0);

  await page.getByLabel("SQL condition").fill(`row_json LIKE '%"id":11,%'`);
  await button(page, "Filter").click();
  await page.getByLabel("Include replayed").check();
  await page.reload();
  await expect(inspect).toHaveCount(1);
  await expect(page.getByRole("cell", { name: "replayed", exact: true })).toBeVisible();

  // A selection whose group is gone does not turn into all groups.
  await page.goto(page.url().replace(/\?.*/, "?step=gone"));
  await button(page, "Purge…").click();
  await expect(page.getByText("0 rows would be deleted", { exact: true })).toBeVisible();
});
