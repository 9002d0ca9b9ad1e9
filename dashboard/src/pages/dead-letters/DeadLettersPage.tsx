import { CircleCheck } from "lucide-react";
import { useOverview } from "../../api/live";
import type { Pipeline } from "../../api/types";
import { PhaseBadge } from "../../components/Indicators";
import { Card, PageHeader } from "../../components/Layout";
import { Empty, Streamed } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { count, rate } from "../../lib/format";
import { pipelineHref } from "../../lib/route";

const COLUMNS: Column<Pipeline>[] = [
  {
    title: "Pipeline",
    cell: (p) => (
      <a className="link" href={pipelineHref(p, "dead-letters")}>
        {p.name}
      </a>
    ),
  },
  { title: "Namespace", className: "wide-only", cell: (p) => p.namespace },
  { title: "Phase", className: "wide-only", cell: (p) => <PhaseBadge phase={p.phase} reason={p.reason} /> },
  { title: "Failing now", className: "number", cell: (p) => rate(p.errorsPerSecond) },
  { title: "Failed in total", className: "number", cell: (p) => count(p.deadLetters) },
];

export function DeadLettersPage() {
  const live = useOverview();
  return (
    <>
      <PageHeader title="Dead letters" />
      <p className="muted">
        A row that fails is kept with its error. Choose a pipeline to inspect, repair and replay its rows.
      </p>
      <Streamed live={live}>
        {({ items }) => {
          const failing = items.filter((item) => item.deadLetters);
          return (
            <Card
              title="Pipelines with failed rows"
              footer="Totals include rows that were replayed or purged since."
            >
              {failing.length ? (
                <Table label="Pipelines" columns={COLUMNS} rows={failing} />
              ) : (
                <Empty title="No failed rows are reported" Icon={CircleCheck}>
                  A pipeline appears here once it commits one.
                </Empty>
              )}
            </Card>
          );
        }}
      </Streamed>
    </>
  );
}
