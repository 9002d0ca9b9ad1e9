import type { PipelineId } from "../../api/types";
import { Notice } from "../../components/Notice";
import { count } from "../../lib/format";
import { useStatus } from "../pipeline/useStatus";

/** Warns while a result that follows changes lacks rows that have failed. */
export function IncompleteResult({ id }: { id: PipelineId }) {
  const steps = useStatus(id).data?.windows ?? [];
  const rows = steps.reduce((sum, step) => sum + (step.missingRows ?? 0), 0);
  if (!rows) return null;
  return (
    <Notice tone="warn">
      <strong>
        The result is incomplete: it lacks {count(rows)} failed {rows === 1 ? "row" : "rows"}
      </strong>
      <p>The dead letters give the causes. Correct the data in the source, or edit the query.</p>
    </Notice>
  );
}
