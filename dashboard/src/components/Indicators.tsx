import type { Api } from "../api/types";
import { hasStoppedItself, type PhaseAndReason } from "../lib/attention";
import type { Maybe } from "../lib/format";
import type { Tone } from "./Notice";

export const PHASE_TONES: Record<Api["Phase"], Tone> = {
  running: "good",
  pending: "info",
  draining: "info",
  degraded: "warn",
  failed: "bad",
  paused: "neutral",
  finished: "neutral",
};

export function Status({ tone, children }: { tone: Tone; children: string }) {
  return (
    <span className="badge dot" data-tone={tone}>
      {children}
    </span>
  );
}

export function PhaseBadge({ phase, reason }: PhaseAndReason) {
  if (hasStoppedItself({ phase, reason })) return <Status tone="bad">stopped</Status>;
  return <Status tone={PHASE_TONES[phase]}>{phase}</Status>;
}

/** A bar for a share from 0 to 1. It only illustrates a number next to it. */
export function Meter({ share }: { share: Maybe<number> }) {
  if (share == null) return null;
  return (
    <span className="meter" data-tone={share > 0.8 ? "warn" : "info"}>
      <span style={{ width: `${share * 100}%` }} />
    </span>
  );
}
