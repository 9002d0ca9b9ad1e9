import { keepPreviousData, useMutation, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { api, body } from "../../api/client";
import { useIdentity } from "../../api/session";
import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { ErrorNotice } from "../../components/Notice";
import { Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { bytes, dateTime } from "../../lib/format";
import type { TabProps } from "../pipeline/tab";
import { DeleteDialog, RestoreDialog } from "./SavepointDialogs";

const PATH = "/v1/pipelines/{namespace}/{name}/savepoints";
const DIALOGS = { Restore: RestoreDialog, Delete: DeleteDialog };

export function Savepoints({ id, activity: { pipeline } }: TabProps) {
  const { mayOperate } = useIdentity();
  const [open, setOpen] = useState<{ Dialog: typeof RestoreDialog; savepoint: string }>();
  const savepoints = useQuery({
    queryKey: [id, "savepoints", pipeline.version, pipeline.incarnation, pipeline.phase],
    queryFn: () => body(api.GET(PATH, { params: { path: id } })),
    placeholderData: keepPreviousData,
    refetchInterval: 10_000,
  });
  const create = useMutation({
    mutationFn: () => api.POST(PATH, { params: { path: id }, body: {} }),
    onSuccess: () => savepoints.refetch(),
  });
  const close = () => {
    setOpen(undefined);
    void savepoints.refetch();
  };
  const columns: Column<Api["SavepointInfo"]>[] = [
    { title: "Name", cell: (entry) => <strong>{entry.name}</strong> },
    { title: "Time", className: "wrap", cell: (entry) => dateTime(entry.atUs) },
    { title: "Version", className: "number", cell: (entry) => entry.version },
    { title: "State", className: "number", cell: (entry) => bytes(entry.stateBytes) },
  ];
  const actions: Column<Api["SavepointInfo"]> = {
    title: "Actions",
    cell: ({ name }) => (
      <div className="row">
        {Object.entries(DIALOGS).map(([verb, Dialog]) => (
          <button
            key={verb}
            className="link"
            aria-label={`${verb} ${name}`}
            onClick={() => setOpen({ Dialog, savepoint: name })}
          >
            {verb}
          </button>
        ))}
      </div>
    ),
  };
  return (
    <>
      <Card
        title="Savepoints"
        footer="A checkpoint is retained before each edit, and once a day."
        actions={
          mayOperate && (
            <button className="button" disabled={create.isPending} onClick={() => create.mutate()}>
              Create savepoint
            </button>
          )
        }
      >
        <ErrorNotice error={create.error} />
        <Loaded query={savepoints}>
          {({ items }) =>
            items.length > 0 && (
              <Table
                label="Savepoints"
                columns={mayOperate ? [...columns, actions] : columns}
                rows={items.toReversed()}
              />
            )
          }
        </Loaded>
      </Card>
      {open && <open.Dialog id={id} savepoint={open.savepoint} onClose={close} />}
    </>
  );
}
