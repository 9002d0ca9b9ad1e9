/** Cases that a live server does not produce on demand. */
import { expect, test } from "@playwright/test";
import { paths } from "../src/components/charts/paths";
import { hasStoppedItself } from "../src/lib/attention";
import { backlog, DASH, dateTime, rate, total, visibleText } from "../src/lib/format";
import { indentJson } from "../src/lib/json";

test("an unknown value is a dash, and zero is not", () => {
  expect([rate(null), rate(total([null, undefined])), backlog({}), dateTime(2 ** 63)]).toEqual(
    Array(4).fill(DASH),
  );
  expect([rate(0), rate(total([null, 0])), backlog({ records: 0 })]).toEqual(["0/s", "0/s", "0 rows"]);
});

test("an unknown value is a gap in a chart", () => {
  const { line } = paths([1, 0, null, 1].map((y, i) => ({ x: i / 4, y })));
  expect(line).toBe("M0.00,0.00h0L25.00,100.00M75.00,0.00h0");
});

test("indenting a row changes none of its values", () => {
  expect(indentJson(String.raw`{"a":" x,\":{ \\","b":[1.10,{}]}`).split("\n")).toEqual([
    "{",
    String.raw`  "a": " x,\":{ \\",`,
    '  "b": [',
    "    1.10,",
    "    {}",
    "  ]",
    "}",
  ]);
});

test("stray spaces and control characters are visible", () => {
  expect(visibleText(" x  y\r\n😀 ")).toBe("␣x  y␍␊😀␣");
});

test("a stop at the error ratio is not taken for a pause", () => {
  const reasons = ["drained", "9 rows failed [dlq-ratio]; has the data changed?"];
  expect(reasons.map((reason) => hasStoppedItself({ phase: "paused", reason }))).toEqual([false, true]);
});
