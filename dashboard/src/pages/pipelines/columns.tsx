import type { ReactNode } from "react";
import { type Pipeline } from "../../api/types";
import { Sparkline } from "../../components/charts/Line";
import { PhaseBadge } from "../../components/Indicators";
import { isFallingBehind } from "../../lib/attention";
import { ago, backlog, count, rate, type Maybe } from "../../lib/format";
import { pipelineHref } from "../../lib/route";

interface Column {
  title: string;
  width?: number;
  className?: string;
  cell: (pipeline: Pipeline, nowUs: number) => ReactNode;
  compare?: (a: Pipeline, b: Pipeline) => number;
}

const collator = new Intl.Collator("en", { numeric: true });
export const byName = (a: Pipeline, b: Pipeline) =>
  collator.compare(a.name, b.name) || collator.compare(a.namespace, b.namespace);
const by = (value: (pipeline: Pipeline) => Maybe<number>) => (a: Pipeline, b: Pipeline) =>
  (value(a) ?? -1) - (value(b) ?? -1);

function Name({ pipeline }: { pipeline: Pipeline }) {
  const behind = isFallingBehind(pipeline);
  const bottleneck =
    pipeline.bottleneck &&
    `${behind ? "falling behind, " : ""}bottleneck at ${pipeline.bottleneck.stage.replace(":", " ")}`;
  const note = (
    pipeline.waiting?.reason ??
    pipeline.waits[0]?.reason ??
    pipeline.reason ??
    bottleneck
  )?.replaceAll("`", "");
  const waits = !!pipeline.waiting || pipeline.waits.length > 0;
  return (
    <>
      <a className="link truncate" href={pipelineHref(pipeline)}>
        {pipeline.name}
      </a>
      <span className="muted small truncate" title={note}>
        {pipeline.namespace}
        {note && " · "}
        {waits || behind ? (
          <strong className="toned" data-tone="warn">
            {note}
          </strong>
        ) : (
          note
        )}
      </span>
    </>
  );
}

export const COLUMNS: Column[] = [
  { title: "Name", cell: (p) => <Name pipeline={p} />, compare: byName },
  {
    title: "Phase",
    width: 116,
    cell: (p) => <PhaseBadge phase={p.phase} reason={p.reason} />,
    compare: (a, b) => collator.compare(a.phase, b.phase),
  },
  {
    title: "Rate",
    width: 88,
    className: "number",
    cell: (p) => rate(p.rowsInPerSecond),
    compare: by((p) => p.rowsInPerSecond),
  },
  {
    title: "Last minute",
    width: 140,
    className: "wide-only",
    cell: (p) => <Sparkline values={p.recentRates} />,
  },
  { title: "Backlog", width: 130, className: "number wide-only", cell: (p) => backlog(p.backlog) },
  {
    title: "Failed in total",
    width: 130,
    className: "number wide-only",
    cell: (p) =>
      p.deadLetters ? (
        <a
          className="toned"
          data-tone={p.errorsPerSecond ? "bad" : "neutral"}
          href={pipelineHref(p, "dead-letters")}
        >
          {count(p.deadLetters)}
        </a>
      ) : (
        count(p.deadLetters)
      ),
    compare: by((p) => p.deadLetters),
  },
  {
    title: "Last commit",
    width: 120,
    className: "number wide-only",
    cell: (p, nowUs) => ago(p.committedAtUs, nowUs),
    compare: by((p) => p.committedAtUs),
  },
];
