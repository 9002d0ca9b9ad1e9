import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { api, body } from "../../api/client";
import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { bytes, duration, plural } from "../../lib/format";
import type { TabProps } from "../pipeline/tab";

const SCOPES: Record<Api["RemovalScope"], string> = {
  ownOutput: "Its own earlier output",
  partitions: "The partitions that get rows",
  allRows: "All rows",
  sinceSavepoint: "The output since the savepoint",
};

const ORDERS: Record<Api["RemovalOrder"], string> = {
  rebuild: "Rebuild",
  existing: "existing: replace",
  reset: "Reset",
  rollback: "Rollback",
};

const COLUMNS: Column<Api["Removal"]>[] = [
  { title: "Target", className: "wrap", cell: (removal) => removal.target },
  { title: "May remove", className: "wrap", cell: (removal) => SCOPES[removal.scope] },
  { title: "Ordered by", cell: (removal) => ORDERS[removal.order] },
  {
    title: "Trash keeps",
    className: "number",
    cell: ({ trashKeepMs }) => (trashKeepMs > 0 ? duration(trashKeepMs / 1000) : "nothing"),
  },
];

function trashText(trash: Api["TrashSize"] | null | undefined) {
  if (!trash) return "The router could not read the trash.";
  if (trash.entries === 0) return "The trash is empty.";
  const files = trash.files > 0 && `${plural(trash.files, "file")} (${bytes(trash.bytes)})`;
  const rows = trash.rows > 0 && plural(trash.rows, "row");
  const contents = [files, rows].filter(Boolean).join(" and ") || "no rows";
  return `The trash has ${contents}. The command conveyorctl trash lists and restores them.`;
}

export function Removals({ id, activity: { pipeline } }: TabProps) {
  const all = useQuery({
    queryKey: [id, "removals", pipeline.version, pipeline.incarnation, pipeline.phase],
    queryFn: () => body(api.GET("/v1/pipelines/{namespace}/{name}/removals", { params: { path: id } })),
    placeholderData: keepPreviousData,
  });
  const removesNothing = all.data?.removals.length === 0 ? "The next start removes no output. " : "";
  return (
    <Card title="Removals" footer={all.data && removesNothing + trashText(all.data.trash)}>
      <Loaded query={all}>
        {({ removals }) =>
          removals.length > 0 && <Table label="Removals" columns={COLUMNS} rows={removals} />
        }
      </Loaded>
    </Card>
  );
}
