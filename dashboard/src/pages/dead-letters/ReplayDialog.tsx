import { useMutation, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { problemOf } from "../../api/client";
import type { Api, PipelineId } from "../../api/types";
import { Dialog } from "../../components/Dialog";
import { ErrorNotice, Notice, Sentence } from "../../components/Notice";
import { Loaded } from "../../components/States";
import { plural } from "../../lib/format";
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
  const request = apart ? { ...chosen, apart } : chosen;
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
          disabled={!dryRun.data?.selected || start.isPending}
          onClick={() => start.mutate()}
        >
          {start.isPending ? "Replaying…" : "Replay"}
        </button>
      }
    >
      <Loaded query={dryRun}>
        {({ selected, notices }) => (
          <Notice tone="info" role="status">
            <strong>Dry run: {plural(selected, "row")} would be replayed</strong>
            {notices.map((notice) => (
              <Sentence key={notice} text={notice} />
            ))}
          </Notice>
        )}
      </Loaded>
      {(apart || problemOf(dryRun.error)?.code === "replay-into-state") && (
        <label>
          <input type="checkbox" checked={apart} onChange={(event) => setApart(event.target.checked)} /> Group
          these rows apart, into further results
        </label>
      )}
      <p>
        Rows go through the failed step and all later ones, with the current manifest. The dry run only counts
        them. A row that fails again stays a dead letter, and can be replayed after the manifest is changed.
      </p>
      <ErrorNotice error={start.error} />
    </Dialog>
  );
}
