import { useMutation, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { problemOf } from "../../api/client";
import type { Api, PipelineId } from "../../api/types";
import { Dialog } from "../../components/Dialog";
import { ErrorNotice, Notice, Sentence } from "../../components/Notice";
import { Loaded } from "../../components/States";
import { plural } from "../../lib/format";
import { Preview } from "./Preview";
import { replay, trackReplay } from "./queries";

interface Props {
  id: PipelineId;
  request: Api["ReplayBody"];
  onStarted: () => void;
  onClose: () => void;
}

/** Shows a dry run, then starts the replay. */
export function ReplayDialog({ id, request: chosen, onStarted, onClose }: Props) {
  const [apart, setApart] = useState(false);
  const [typed, setTyped] = useState("");
  const [tried, setTried] = useState("");
  const request = { ...chosen, apart: apart || undefined, correct: tried.trim() || undefined };
  const dryRun = useQuery({
    queryKey: [id, "replay-dry-run", request],
    queryFn: () => replay(id, request, { dryRun: true }),
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
  const start = useMutation({
    mutationFn: () => replay(id, request),
    onSuccess: (status) => {
      trackReplay(id, status);
      onStarted();
      onClose();
    },
  });
  return (
    <Dialog
      title="Replay dead letters"
      onClose={onClose}
      action={
        <button
          className="button primary"
          disabled={!dryRun.data?.selected || typed !== tried || start.isPending}
          onClick={() => start.mutate()}
        >
          {start.isPending ? "Replaying…" : "Replay"}
        </button>
      }
    >
      {!chosen.corrections && (
        <div className="row">
          <input
            className="mono"
            size={52}
            aria-label="Correction in SQL"
            placeholder="Correction, such as amount = replace(amount, ',', '.')"
            value={typed}
            onChange={(event) => setTyped(event.target.value)}
            onKeyDown={(event) => event.key === "Enter" && setTried(typed)}
          />
          <button className="button" disabled={typed === tried} onClick={() => setTried(typed)}>
            Try it
          </button>
        </div>
      )}
      <Loaded query={dryRun}>
        {({ selected, notices, previews }) => (
          <>
            <Notice tone="info" role="status">
              <strong>Dry run: {plural(selected, "row")} would be replayed</strong>
              {notices.map((notice) => (
                <Sentence key={notice} text={notice} />
              ))}
            </Notice>
            {previews?.map((preview, i) => (
              <Preview key={i} {...preview} />
            ))}
          </>
        )}
      </Loaded>
      {(apart ||
        dryRun.data?.previews?.some(({ failures }) => failures.some(({ code }) => code === "late")) ||
        problemOf(dryRun.error)?.code === "replay-into-state") && (
        <label>
          <input type="checkbox" checked={apart} onChange={(event) => setApart(event.target.checked)} /> Group
          these rows apart, into further results
        </label>
      )}
      <p>
        Rows go through the failed step and all later ones, with the current manifest. The dry run runs them
        too, but writes nothing and asks no sink. A row that fails again stays a dead letter, and can be
        replayed after the manifest is changed.
      </p>
      <ErrorNotice error={start.error} />
    </Dialog>
  );
}
