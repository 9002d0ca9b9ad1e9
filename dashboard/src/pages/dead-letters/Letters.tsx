import { RefreshCw, RotateCcw, Trash2 } from "lucide-react";
import { useState } from "react";
import { useIdentity } from "../../api/session";
import type { Api, PipelineId } from "../../api/types";
import { Status } from "../../components/Indicators";
import { Card } from "../../components/Layout";
import { Empty, Loaded } from "../../components/States";
import { Table, Value, type Column } from "../../components/Table";
import { dateTime, valueText } from "../../lib/format";
import { setParams, useRoute } from "../../lib/route";
import { LetterDialog } from "./LetterDialog";
import { PurgeDialog } from "./PurgeDialog";
import { refresh, useLetters, type Filter, type Letter, type Scope } from "./queries";
import { ReplayDialog } from "./ReplayDialog";

const STATUS: Column<Letter> = {
  title: "Status",
  cell: ({ status }) =>
    typeof status === "string" && (
      <Status tone={status === "open" ? "bad" : "neutral"}>{status.replace("-", " ")}</Status>
    ),
};

/** The dead letters of a step or of all, and the actions on exactly that selection. */
export function Letters({ id, scope }: { id: PipelineId; scope?: Scope }) {
  const { mayOperate } = useIdentity();
  const { params } = useRoute();
  const where = params.get("where") ?? "";
  const all = params.has("all");
  const [draft, setDraft] = useState<string>();
  const typed = draft ?? where;
  const submit = () => {
    setParams({ where: typed });
    setDraft(undefined);
  };
  const [opened, setOpened] = useState<Letter>();
  const [replaying, setReplaying] = useState<Api["ReplayBody"]>();
  const [purging, setPurging] = useState<Filter>();
  const filterBy = (condition: string) => ({
    stepId: scope?.stepId,
    code: scope?.code,
    where: condition.trim() || undefined,
  });
  const rows = useLetters(id, filterBy(where), all);
  // Actions respect a condition that was typed but not yet submitted.
  const filter = filterBy(typed);

  const columns: Column<Letter>[] = [
    {
      title: "Failed at",
      className: "muted wide-only",
      cell: (letter) => dateTime(Date.parse(valueText(letter.failed_at)) * 1000),
    },
    ...(all ? [STATUS] : []),
    { title: "Error", className: "wrap", cell: (letter) => valueText(letter.message) },
    {
      title: "Row",
      className: "wide-only",
      cell: (letter) => <Value value={letter.preview ?? letter.row_json ?? letter.raw} />,
    },
    {
      title: "Details",
      className: "number",
      cell: (letter) => (
        <button className="link" onClick={() => setOpened(letter)}>
          Inspect
        </button>
      ),
    },
  ];
  const actions = (
    <>
      <input
        className="mono"
        size={36}
        aria-label="SQL condition"
        placeholder="SQL condition, such as attempts > 1"
        value={typed}
        onChange={(event) => setDraft(event.target.value)}
        onKeyDown={(event) => event.key === "Enter" && submit()}
      />
      {typed !== where && (
        <button className="button" onClick={submit}>
          Filter
        </button>
      )}
      <label>
        <input
          type="checkbox"
          checked={all}
          onChange={(event) => setParams({ all: event.target.checked ? "true" : "" })}
        />{" "}
        Include replayed
      </label>
      <button className="icon-button" aria-label="Refresh" title="Refresh" onClick={() => void refresh(id)}>
        <RefreshCw />
      </button>
      {mayOperate && (
        <>
          <button className="button" onClick={() => setPurging(filter)}>
            <Trash2 /> Purge…
          </button>
          <button className="button primary" onClick={() => setReplaying({ filter })}>
            <RotateCcw /> Replay…
          </button>
        </>
      )}
    </>
  );
  return (
    <Card
      title={scope ? `Failed rows of ${scope.step}` : "Failed rows"}
      actions={actions}
      footer={
        rows.data?.truncated &&
        `The newest ${rows.data.letters.length} are shown. Replay and purge apply to all that match.`
      }
    >
      <Loaded query={rows}>
        {({ letters }) =>
          letters.length ? (
            <Table label="Rows" columns={columns} rows={letters} />
          ) : (
            <Empty title="No open rows match">
              They were replayed or purged, or the selection excludes them.
            </Empty>
          )
        }
      </Loaded>
      {opened && (
        <LetterDialog
          letter={opened}
          onClose={() => setOpened(undefined)}
          onReplay={(letter) => setReplaying({ corrections: [letter] })}
        />
      )}
      {replaying && (
        <ReplayDialog
          id={id}
          request={replaying}
          onStarted={() => setOpened(undefined)}
          onClose={() => setReplaying(undefined)}
        />
      )}
      {purging && <PurgeDialog id={id} filter={purging} onClose={() => setPurging(undefined)} />}
    </Card>
  );
}
