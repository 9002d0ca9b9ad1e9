import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { Table, type Column } from "../../components/Table";
import { count, percent, rate, type Maybe } from "../../lib/format";
import { pipelineHref } from "../../lib/route";
import type { TabProps } from "../pipeline/tab";
import { select, useSelection } from "./selection";

type Row = Api["Stage"] & Partial<Api["StageActivity"]>;

const figure = (title: string, key: (row: Row) => Maybe<number>, format: typeof count): Column<Row> => ({
  title,
  key,
  className: "number",
  cell: (row) => format(key(row)),
});

function show(stage: string) {
  select({ stage });
  scrollTo(0, 0);
}

/** All stages, with those that have failed rows first. */
export function StageTable({ id, graph, activity }: TabProps & { graph: Api["Graph"] }) {
  const selected = useSelection(graph).stage;
  const rows = graph.stages
    .map((stage): Row => ({ ...stage, ...activity.stages.find(({ id }) => id === stage.id) }))
    .sort((a, b) => Number(!a.errors) - Number(!b.errors));
  const columns: Column<Row>[] = [
    {
      title: "Stage",
      key: (row) => row.name,
      cell: (row) => (
        <button className="link" aria-label={`Select ${row.name}`} onClick={() => show(row.id)}>
          {row.name}
        </button>
      ),
    },
    { title: "Type", key: (row) => row.type, cell: (row) => row.type },
    {
      ...figure("Failed", (row) => row.errors, count),
      cell: ({ name, errors }) =>
        errors ? (
          <a
            className="toned"
            data-tone="bad"
            href={`${pipelineHref(id, "dead-letters")}?step=${encodeURIComponent(name)}`}
          >
            {count(errors)}
          </a>
        ) : (
          count(errors)
        ),
    },
    figure("In", (row) => row.rowsInPerSecond, rate),
    figure("Out", (row) => row.rowsOutPerSecond, rate),
    figure("Busy", (row) => row.busy, percent),
    figure("Backpressure", (row) => row.backpressure, percent),
  ];
  return (
    <Card title="All stages" footer={!activity.stages.length && "Stages have figures while their tasks run."}>
      <Table label="All stages" columns={columns} rows={rows} isSelected={(row) => row.id === selected?.id} />
    </Card>
  );
}
