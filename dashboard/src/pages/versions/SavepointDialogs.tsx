import { useMutation, useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { api, body } from "../../api/client";
import { Dialog } from "../../components/Dialog";
import { ErrorNotice, Notice, Sentence } from "../../components/Notice";
import { Loaded } from "../../components/States";
import type { TabProps } from "../pipeline/tab";

interface Props {
  id: TabProps["id"];
  savepoint: string;
  onClose: () => void;
}

export function RestoreDialog({ id, savepoint, onClose }: Props) {
  const [accepted, setAccepted] = useState(false);
  const rewind = (validate_only: boolean, acceptDuplicates: boolean, acceptStateLoss: boolean) =>
    body(
      api.POST("/v1/pipelines/{namespace}/{name}/rewind", {
        params: { path: id, query: { validate_only } },
        body: { savepoint, acceptDuplicates, acceptStateLoss },
      }),
    );
  const preview = useQuery({
    queryKey: [id, "rewind", savepoint],
    queryFn: () => rewind(true, true, true),
    gcTime: 0,
    staleTime: Infinity,
  });
  const { duplicates = [], missingInput = [] } = preview.data ?? {};
  const risks = [...duplicates, ...missingInput];
  const restore = useMutation({
    mutationFn: () => rewind(false, duplicates.length > 0, missingInput.length > 0),
    onSuccess: onClose,
  });
  const ready = preview.data && (accepted || !risks.length) && !restore.isPending;
  return (
    <Dialog
      title={`Restore ${savepoint}?`}
      onClose={onClose}
      action={
        <button className="button primary" disabled={!ready} onClick={() => restore.mutate()}>
          Restore
        </button>
      }
    >
      <p>
        The pipeline returns to the plan and the state of this savepoint, and reads the input since then
        again.
      </p>
      <ErrorNotice error={restore.error} />
      <Loaded query={preview}>
        {({ effects }) => effects.map((text) => <Sentence key={text} text={text} />)}
      </Loaded>
      {risks.length > 0 && (
        <Notice tone="bad">
          <strong>Rows would be duplicated or missing</strong>
          {risks.map((text) => (
            <Sentence key={text} text={text} />
          ))}
          <label>
            <input
              type="checkbox"
              checked={accepted}
              onChange={(event) => setAccepted(event.target.checked)}
            />{" "}
            I accept that
          </label>
        </Notice>
      )}
    </Dialog>
  );
}

export function DeleteDialog({ id, savepoint, onClose }: Props) {
  const remove = useMutation({
    mutationFn: () =>
      api.DELETE("/v1/pipelines/{namespace}/{name}/savepoints/{savepoint}", {
        params: { path: { ...id, savepoint } },
      }),
    onSuccess: onClose,
  });
  return (
    <Dialog
      title={`Delete ${savepoint}?`}
      onClose={onClose}
      action={
        <button className="button primary" disabled={remove.isPending} onClick={() => remove.mutate()}>
          Delete
        </button>
      }
    >
      <p>The pipeline can then no longer return to this savepoint.</p>
      <ErrorNotice error={remove.error} />
    </Dialog>
  );
}
