import { useState, type PointerEvent } from "react";
import type { Api } from "../../api/types";
import { time, type Maybe } from "../../lib/format";
import { Card } from "../Layout";
import type { Tone } from "../Notice";
import { Line } from "./Line";
import { ceiling } from "./paths";

const MIN_SPAN_US = 60e6;

type Sample = Api["Sample"] & Api["Backlog"];
export interface Series {
  label: string;
  field: keyof Sample;
  tone: Tone;
}

interface Props {
  title: string;
  samples: Sample[];
  nowUs: number;
  /** Samples that are further apart are not joined. */
  gapUs: number;
  versions: Api["PipelineVersion"][];
  series: Series[];
  format: (value: Maybe<number>) => string;
}

export function TimeChart({ title, samples, nowUs, gapUs, versions, series, format }: Props) {
  const [pointer, setPointer] = useState<number>();
  const span = Math.max(MIN_SPAN_US, nowUs - (samples[0]?.atUs ?? nowUs));
  const values = series.flatMap(({ field }) => samples.map((sample) => sample[field]));
  const top = ceiling(values);
  const x = (sample: { atUs: number }) => 1 - (nowUs - sample.atUs) / span;
  const points = (field: keyof Sample) =>
    samples.flatMap((sample, i) => {
      const value = sample[field];
      const point = { x: x(sample), y: value == null ? null : value / top };
      return sample.atUs - (samples[i - 1] ?? sample).atUs > gapUs ? [{ ...point, y: null }, point] : [point];
    });
  const hovered = pointer === undefined ? undefined : samples.find((sample) => x(sample) >= pointer);
  const shown = hovered ?? samples.findLast((sample) => nowUs - sample.atUs < gapUs);

  function track(event: PointerEvent) {
    const box = event.currentTarget.getBoundingClientRect();
    setPointer((event.clientX - box.left) / box.width);
  }

  const legend = series.map(({ label, field, tone }) => (
    <span key={field} className="legend dot" data-tone={tone}>
      {label} <strong>{format(shown?.[field])}</strong>
    </span>
  ));
  return (
    <Card title={title} actions={legend}>
      <div className="chart" role="img" aria-label={`${title} since ${time(nowUs - span)}`}>
        <div className="chart-y">
          {[1, 0.5, 0].map((share) => (
            <span key={share}>{format(top * share)}</span>
          ))}
        </div>
        <div className="chart-plot" onPointerMove={track} onPointerLeave={() => setPointer(undefined)}>
          {series.map(({ field, tone }) => (
            <Line key={field} points={points(field)} tone={tone} />
          ))}
          {values.every((value) => value == null) && <p>No recent measurements</p>}
          {versions
            .filter((version) => x(version) >= 0 && x(version) <= 1)
            .map((version) => (
              <div key={version.version} className="chart-cursor" style={{ left: `${x(version) * 100}%` }}>
                <span>v{version.version}</span>
              </div>
            ))}
          {hovered && (
            <div className="chart-cursor" style={{ left: `${x(hovered) * 100}%` }}>
              <span>{time(hovered.atUs)}</span>
            </div>
          )}
        </div>
        <div className="chart-x">
          {[1, 0.5, 0].map((share) => (
            <span key={share}>{time(nowUs - span * share)}</span>
          ))}
        </div>
      </div>
    </Card>
  );
}
