import { expect } from "@playwright/test";
import { audit, button, card, confirm, openTab, retype, write } from "../support/browser";
import { test } from "../support/cluster";

test("the list shows rates, and filters", async ({ page, open }) => {
  await open("/");
  const rows = page.locator("tbody tr");
  await expect(rows).toHaveText([/bids.*running.*K\/s/, /clicks.*running.*K\/s.*12.*ago/]);
  await audit(page, "pipelines");
  await button(page, "Failed in total").click();
  await expect(rows).toHaveText([/clicks/, /bids/]);
  await page.getByLabel("Namespace").selectOption("auctions");
  await expect(rows).toHaveText([/bids/]);
  await page.getByLabel("Phase").selectOption("failed");
  await page.getByRole("link", { name: "Clear the filters" }).click();
  await page.getByLabel("Search pipelines").pressSequentially("CLI");
  await page.reload();
  await expect(rows).toHaveText([/clicks/]);
});

test("a pipeline shows its graph, columns, live rows, tasks and logs", async ({ page, open }) => {
  await open("/pipelines/default/clicks");
  await page.getByRole("button", { name: /^label .*K\/s/ }).press("Enter");
  await expect(card(page, "Stage label")).toContainText("<img src=x>");
  await audit(page, "stage");
  for (const link of ["from label to check", "from check to domestic"]) {
    await page.getByRole("button", { name: link }).press("Space");
    await expect(card(page, `Live rows ${link}`)).toContainText(
      "9007199254740993<img src=x onerror=alert(1)>",
    );
  }
  await page.getByLabel("Follow").uncheck();
  await audit(page, "live-rows");
  await openTab(page, "Tasks");
  await expect(card(page, "Tasks")).toContainText("sidecar-2");
  await audit(page, "tasks");
  await openTab(page, "Logs");
  await expect(card(page, "Logs")).toContainText("default/clicks");
  await audit(page, "logs");
  await page.getByLabel("Search the log").fill("no line says this");
  await expect(card(page, "Logs")).toContainText("No recent lines match");
});

test("a pipeline is created, edited, rolled back, paused, resumed and drained", async ({ page, open }) => {
  await open("/");
  await page.getByRole("link", { name: "New pipeline" }).click();
  await button(page, "Plan").click();
  await button(page, "Apply").click();
  await expect(page.getByText(/\d s ago/)).toBeVisible();

  await openTab(page, "Manifest");
  await retype(page, "name: events", "name: renamed");
  await button(page, "Plan").click();
  await expect(button(page, "Apply")).toBeDisabled();
  await audit(page, "state-loss");
  await page.getByLabel("I accept the loss").check();
  await expect(button(page, "Apply")).toBeEnabled();
  await button(page, "Discard edits").click();

  await retype(page, "filter:", "filter: event <> '<img src=x>'");
  await openTab(page, "Tasks");
  await openTab(page, "Manifest");
  await button(page, "Plan").click();
  await button(page, "Apply").click();
  await expect(card(page, "Stages")).toBeVisible();
  await expect(page.getByText("default · version 2")).toBeVisible();
  await openTab(page, "Manifest");
  await retype(page, "filter:", "filter: id > 1");
  await openTab(page, "Versions");
  await expect(card(page, "Differences").locator("ins").first()).toContainText("<img src=x>");
  await expect(card(page, "Versions")).toContainText("admin");
  await audit(page, "versions");
  await button(page, "Roll back to 1").click();
  await confirm(page, "Roll back");
  await expect(page.getByText("default · version 3")).toBeVisible();
  await openTab(page, "Manifest");
  await expect(page.getByRole("alert")).toContainText("Version 3 was applied while you were editing");
  await button(page, "Discard edits").click();

  const phase = page.locator("h1 + .badge");
  await expect(phase).toHaveText("running");
  for (const [action, after] of Object.entries({ Pause: "paused", Resume: "running", Drain: "paused" })) {
    await button(page, action).click();
    await confirm(page, action);
    await expect(page.getByRole("dialog")).toBeHidden();
    await expect(phase).toHaveText(after);
  }

  await openTab(page, "Versions");
  await expect(card(page, "Removals")).toContainText("The next start removes no output. The trash is empty.");
  await button(page, "Create savepoint").click();
  await page.getByRole("button", { name: /^Delete epoch-/ }).click();
  await confirm(page, "Delete");
  await expect(card(page, "Savepoints")).not.toContainText("epoch-");
  await button(page, "Restore before-v2").click();
  await expect(page.getByRole("dialog")).toContainText("sink ");
  await audit(page, "savepoint");
  await confirm(page, "Restore");
  await expect(card(page, "History")).toContainText("restored the savepoint");
});

test("any of 200 stages can be reached, and only those in view are rendered", async ({ page, open }) => {
  await open("/new");
  const steps = Array.from({ length: 198 }, (_, i) => ({ name: `step-${i}`, filter: `id <> ${i}` }));
  const spec = {
    mode: "job",
    parallelism: 1,
    source: { name: "in", generator: { rows: 10 } },
    steps,
    sink: { name: "out", blackhole: {} },
  };
  await write(
    page,
    "Manifest",
    JSON.stringify({ apiVersion: "etl.router/v1", kind: "Pipeline", metadata: { name: "long" }, spec }),
  );
  await button(page, "Plan").click();
  await button(page, "Apply").click();
  // The totals of the finished job push most of the graph below the window.
  await expect(card(page, "Rows by stage")).toContainText("step-197");
  await page.getByLabel("Go to stage").selectOption("step-150");
  await expect(button(page, "step-150")).toBeInViewport();
  await expect.poll(() => page.locator(".stage").count()).toBeLessThan(20);
});

test("a join shows both inputs, and open windows are shown and closed", async ({ page, open }) => {
  await open("/new");
  const spec = {
    mode: "streaming",
    parallelism: 2,
    checkpoint: { interval: "200ms" },
    source: { name: "in", generator: { rowsPerSecond: 100 }, eventTime: { column: "ts" } },
    steps: [
      { name: "pairs", join: { with: "in", on: ["id"], within: "1s", select: { event: "other" } } },
      { name: "daily", aggregate: { key: ["other"], window: { size: "1d" }, compute: { n: "count(*)" } } },
    ],
    sink: { name: "out", blackhole: {} },
  };
  await write(
    page,
    "Manifest",
    JSON.stringify({ apiVersion: "etl.router/v1", kind: "Pipeline", metadata: { name: "days" }, spec }),
  );
  await button(page, "Plan").click();
  await button(page, "Apply").click();
  for (const link of ["in to pairs (left)", "in to pairs (right)", "pairs to daily"])
    await expect(page.getByRole("button", { name: `from ${link}` })).toHaveCount(1);
  await page.getByRole("button", { name: "from pairs to daily" }).press("Space");
  await expect(card(page, "Live rows from pairs to daily").locator("tbody tr").first()).toBeVisible();
  await page.getByLabel("Go to stage").selectOption("daily");
  await expect(card(page, "Stage daily")).toContainText(/State\d.*Open windows[12]Late rows0/);
  const cells = card(page, "Windows").getByRole("row", { name: "daily" }).getByRole("cell");
  await expect(cells.nth(1)).toContainText("in, split");
  await audit(page, "windows");
  await button(page, "Close windows…").click();
  await confirm(page, "Drain and close windows");
  await expect(page.locator("h1 + .badge")).toHaveText("paused");
  await expect(cells.nth(2)).toHaveText("0");
});
