import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync } from "node:fs";
import { expect } from "@playwright/test";
import { test } from "./browser";
import { setting } from "./conveyorctl";

const LINK = /http\S+#\/sign-in\/\S+(?=\s)/;

/** Tests with the link of a `run --dashboard`. `prepare` gets its folder, and returns the manifest. */
export const withRun = (prepare: (folder: string) => string) =>
  test.extend<{ link: string }>({
    link: async ({ page }, use, { outputDir }) => {
      mkdirSync(outputDir, { recursive: true });
      const run = spawn(setting("CONVEYORCTL"), ["run", prepare(outputDir), "--dashboard", "127.0.0.1:0"], {
        cwd: outputDir,
      });
      const ended = once(run, "exit");
      let output = "";
      run.stderr.on("data", (chunk) => (output += String(chunk)));
      try {
        await expect.poll(() => output).toMatch(LINK);
        await use(LINK.exec(output)![0]);
        await page.goto("about:blank");
      } finally {
        run.kill("SIGKILL");
        await ended;
      }
    },
  });
