/** Which pipelines need a person. The server ends such reasons with a code in brackets. */
import type { Pipeline } from "../api/types";

export type PhaseAndReason = Pick<Pipeline, "phase" | "reason">;

export const hasStoppedItself = ({ phase, reason }: PhaseAndReason) =>
  phase === "paused" && !!reason?.includes("[dlq-ratio]");

export const isFallingBehind = ({ bottleneck }: Pipeline) =>
  !!bottleneck?.reason.includes("[falling-behind]");

export function needsAttention(pipeline: Pipeline) {
  const { phase, reason, waits, waiting } = pipeline;
  return (
    phase === "failed" ||
    phase === "degraded" ||
    hasStoppedItself(pipeline) ||
    isFallingBehind(pipeline) ||
    waits.length > 0 ||
    (waiting ? waiting.cause !== "disabled" : phase === "pending" && !!reason)
  );
}
