import { useMutation } from "@tanstack/react-query";
import { useState } from "react";
import { api, ifMatch } from "../../api/client";
import { useIdentity } from "../../api/session";
import { PlanChanges, StateLossConsent } from "../../components/changes/PlanChanges";
import { Dialog } from "../../components/Dialog";
import { ErrorNotice } from "../../components/Notice";
import { Loaded } from "../../components/States";
import { useDiff, type VersionPair } from "./useDiff";

export function RollbackDialog({ id, from, to, onClose }: VersionPair & { onClose: () => void }) {
  const { standalone } = useIdentity();
  const diff = useDiff({ id, from, to });
  const [acceptStateLoss, setAccepted] = useState(false);
  const rollback = useMutation({
    mutationFn: () =>
      api.POST("/v1/pipelines/{namespace}/{name}/rollback", {
        params: { path: id, header: ifMatch(from) },
        body: { version: to, acceptStateLoss },
      }),
    onSuccess: onClose,
  });
  const ready = diff.data && (acceptStateLoss || !diff.data.changes.stateLoss.length) && !rollback.isPending;
  return (
    <Dialog
      title={`Roll back to version ${to}?`}
      onClose={onClose}
      action={
        <button className="button primary" disabled={!ready} onClick={() => rollback.mutate()}>
          Roll back
        </button>
      }
    >
      <p>
        Its plan becomes a new version. Rows that were already written stay. To undo those too, restore a
        savepoint.
      </p>
      {!standalone && (
        <p>
          If the pipeline uses stored objects, such as a Source, it no longer follows their edits until its
          manifest is applied again.
        </p>
      )}
      <ErrorNotice error={rollback.error} />
      <Loaded query={diff}>
        {({ changes }) => (
          <>
            <StateLossConsent losses={changes.stateLoss} accepted={acceptStateLoss} onChange={setAccepted} />
            <PlanChanges changes={changes} />
          </>
        )}
      </Loaded>
    </Dialog>
  );
}
