import { RefreshCw, RotateCcw, Trash2 } from "lucide-react";
import { useState } from "react";
import { useIdentity } from "../../api/session";
import type { Api, PipelineId } from "../../api/types";
import { Card } from "../../components/Layout";
import { Empty, Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { setParams, useRoute } from "../../lib/route";
import { letterColumns } from "./columns";
import { LetterDialog } from "./LetterDialog";
import { PurgeDialog } from "./PurgeDialog";
import { exportHref, letterHref, refresh, useLetters, type Filter, type Letter, type Scope } from "./queries";
import { ReplayDialog } from "./ReplayDialog";

const FORMATS = ["CSV", "NDJSON", "Parquet"];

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
  const [clicked, setClicked] = useState<Letter>();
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

  const opened = clicked ?? (params.has("open") ? rows.data?.letters[0] : undefined);
  const close = () => {
    setClicked(undefined);
    setParams({ open: "" });
  };

  const details: Column<Letter> = {
    title: "Details",
    cell: (letter) => (
      <button className="link" onClick={() => setClicked(letter)}>
        Inspect
      </button>
    ),
  };
  const actions = (
    <>
      <input
        className="mono"
        size={36}
        aria-label="SQL condition"
        placeholder="SQL condition, on fields or on code"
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
        <span className="row">
          Export:{" "}
          {FORMATS.map((format) => (
            <a key={format} download href={exportHref(id, filter, all, format.toLowerCase())}>
              {format}
            </a>
          ))}
          {rows.data?.truncated &&
            `The newest ${rows.data.letters.length} are shown. Export, replay and purge apply to all that match.`}
        </span>
      }
    >
      <Loaded query={rows}>
        {({ letters, fields }) =>
          letters.length ? (
            <Table label="Rows" columns={[details, ...letterColumns(letters, fields, all)]} rows={letters} />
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
          href={letterHref(id, opened)}
          onClose={close}
          onReplay={(letter) => setReplaying({ corrections: [letter] })}
        />
      )}
      {replaying && (
        <ReplayDialog id={id} request={replaying} onStarted={close} onClose={() => setReplaying(undefined)} />
      )}
      {purging && <PurgeDialog id={id} filter={purging} onClose={() => setPurging(undefined)} />}
    </Card>
  );
}
