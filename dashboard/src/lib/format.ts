/** Numbers and times as text. An unknown value is a dash, never zero. */
import type { Api } from "../api/types";

export type Maybe<T> = T | null | undefined;
export const DASH = "–";

const known = (format: (value: number) => string) => (value: Maybe<number>) =>
  value == null ? DASH : format(value);

const exact = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

let inUtc = false;
/** Sets the zone of all times: UTC, or the browser's. */
export const showUtc = (utc: boolean) => (inUtc = utc);

/** Event times come from users' data and may be outside the range of `Date`. */
function instant(style: Intl.DateTimeFormatOptions) {
  const format = (timeZone?: string) =>
    new Intl.DateTimeFormat("en", { ...style, hourCycle: "h23", timeZone });
  const [local, utc] = [format(), format("UTC")];
  return known((us) =>
    Number.isNaN(new Date(us / 1000).getTime()) ? DASH : (inUtc ? utc : local).format(us / 1000),
  );
}

export const count = known((n) => exact.format(n));
export const compact = known((n) => short.format(n));
export const rate = known((n) => `${compact(n)}/s`);
export const percent = known((share) => `${Math.round(share * 100)}%`);
export const time = instant({ timeStyle: "medium" });
export const dateTime = instant({ dateStyle: "medium", timeStyle: "medium" });
const date = instant({ dateStyle: "medium" });
/** The time of day if it is within twelve hours, otherwise the date. */
export const moment = (us: Maybe<number>) =>
  us != null && Math.abs(Date.now() - us / 1000) < 12 * 3_600_000 ? time(us) : date(us);
export const plural = (n: number, noun: string) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

export const bytes = known((n) => {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  return `${Number((n / 1024 ** power).toPrecision(3))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});

export const duration = known((seconds) => {
  if (seconds > 0 && seconds < 1) return `${Math.round(seconds * 1000)} ms`;
  if (seconds < 120) return `${Number(seconds.toFixed(seconds < 10 ? 1 : 0))} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172_800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86_400)} d`;
});

export const ago = (us: Maybe<number>, nowUs: number) =>
  us == null ? DASH : `${duration(Math.max(0, Math.round((nowUs - us) / 1e6)))} ago`;

export function backlog(value: Maybe<Api["Backlog"]>) {
  const parts = [
    value?.records != null && `${compact(value.records)} ${value.records === 1 ? "row" : "rows"}`,
    value?.files != null && plural(value.files, "file"),
    value?.bytes != null && bytes(value.bytes),
  ];
  return parts.filter(Boolean).join(", ") || DASH;
}

/** The sum of the known values; unknown if there are none. */
export function total(values: Maybe<number>[]) {
  const numbers = values.filter((value) => value != null);
  return numbers.length ? numbers.reduce((a, b) => a + b) : undefined;
}

/** A JSON value from a row. */
export const valueText = (value: unknown) =>
  typeof value === "string" ? value : JSON.stringify(value ?? null);

/** Text on one line, with symbols for control characters and for spaces at its ends. */
export function visibleText(text: string) {
  const symbols = text.replace(/[^ -\uffff]/g, (control) =>
    String.fromCharCode(0x2400 + control.charCodeAt(0)),
  );
  return symbols.replace(/ +/g, (run, at: number) =>
    at === 0 || at + run.length === text.length ? "␣".repeat(run.length) : run,
  );
}
