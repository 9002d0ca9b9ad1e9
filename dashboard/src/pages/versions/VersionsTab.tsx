import { useState } from "react";
import { useIdentity } from "../../api/session";
import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { DASH, dateTime } from "../../lib/format";
import type { TabProps } from "../pipeline/tab";
import { Comparison } from "./Comparison";
import { History } from "./History";
import { Removals } from "./Removals";
import { RollbackDialog } from "./RollbackDialog";
import { Savepoints } from "./Savepoints";
import { useVersions } from "./useVersions";

export default function VersionsTab({ id, activity }: TabProps) {
  const current = activity.pipeline.version;
  const { mayOperate } = useIdentity();
  const [rollback, setRollback] = useState<{ from: number; to: number }>();
  const versions = useVersions(id, current);
  const columns: Column<Api["PipelineVersion"]>[] = [
    { title: "Version", cell: (entry) => <strong>{entry.version}</strong> },
    { title: "Applied", cell: (entry) => dateTime(entry.atUs) },
    { title: "By", cell: (entry) => entry.appliedBy ?? DASH },
    { title: "Plan", cell: (entry) => <code>{entry.planSha256.slice(0, 8)}</code> },
    {
      title: "Status",
      className: "number",
      cell: ({ version }) =>
        version === current ? (
          <span className="badge" data-tone="good">
            current
          </span>
        ) : (
          mayOperate && (
            <button className="link" onClick={() => setRollback({ from: current, to: version })}>
              Roll back to {version}
            </button>
          )
        ),
    },
  ];
  return (
    <Loaded query={versions}>
      {(items) => (
        <div className="split">
          <div className="stack">
            <Card title="Versions">
              <Table label="Versions" columns={columns} rows={items} />
            </Card>
            <Savepoints id={id} activity={activity} />
            <Removals id={id} activity={activity} />
            <History id={id} activity={activity} />
          </div>
          <Comparison key={items[0]?.version} id={id} versions={items.map((item) => item.version)} />
          {rollback && <RollbackDialog id={id} {...rollback} onClose={() => setRollback(undefined)} />}
        </div>
      )}
    </Loaded>
  );
}
