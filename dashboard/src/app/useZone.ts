import { useState } from "react";
import { showUtc } from "../lib/format";

const KEY = "conveyor-zone";

/** Whether times are in UTC, and a function that switches it. The caller's children are rendered again. */
export function useZone() {
  const [utc, setUtc] = useState(() => showUtc(localStorage.getItem(KEY) === "UTC"));
  function toggle() {
    localStorage.setItem(KEY, utc ? "local" : "UTC");
    setUtc(showUtc(!utc));
  }
  return { utc, toggle };
}
