import { TimeChart } from "../../components/charts/TimeChart";
import { bytes, compact, duration, rate } from "../../lib/format";
import { setParams, useRoute } from "../../lib/route";
import type { TabProps } from "../pipeline/tab";
import { useTimeline } from "../pipeline/useTimeline";
import { useVersions } from "../versions/useVersions";

const UNITS = [
  { field: "records", label: "Unread rows", format: compact },
  { field: "bytes", label: "Unread", format: bytes },
  { field: "files", label: "Unread files", format: compact },
] as const;

/** A pipeline's figures over five minutes or a day, with the versions that were applied meanwhile. */
export function Charts({ id, activity }: TabProps) {
  const day = useRoute().params.get("range") === "day";
  const timeline = useTimeline(id).data;
  const versions = useVersions(id, activity.pipeline.version).data ?? [];
  const points = (timeline?.[day ? "day" : "recent"] ?? []).map((point) => ({ ...point, ...point.backlog }));
  const history = {
    samples: day ? points : activity.samples,
    nowUs: activity.atUs,
    gapUs: day ? 600e6 : 10e6,
    versions,
  };
  const unit = UNITS.find(({ field }) => points.some((point) => point[field] != null));
  return (
    <>
      <select
        aria-label="Time range"
        value={day ? "day" : ""}
        onChange={(event) => setParams({ range: event.target.value })}
      >
        <option value="">Last 5 minutes</option>
        <option value="day">Last 24 hours</option>
      </select>
      <TimeChart
        title="Throughput"
        {...history}
        format={rate}
        series={[
          { label: "Read", field: "rowsInPerSecond", tone: "info" },
          { label: "Written", field: "rowsOutPerSecond", tone: "good" },
        ]}
      />
      <TimeChart
        title="Latency"
        {...history}
        format={duration}
        series={[{ label: "Read to commit", field: "latencySeconds", tone: "info" }]}
      />
      <TimeChart
        title="Failing rows"
        {...history}
        format={rate}
        series={[{ label: "Failed", field: "errorsPerSecond", tone: "bad" }]}
      />
      {unit && (
        <TimeChart
          title="Backlog"
          {...history}
          samples={points}
          format={unit.format}
          series={[{ ...unit, tone: "warn" }]}
        />
      )}
    </>
  );
}
