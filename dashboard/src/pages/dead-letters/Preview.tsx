import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { Notice } from "../../components/Notice";
import { RowsTable } from "../../components/Table";
import { count } from "../../lib/format";

/** What a dry run has found for the dead letters of one step. */
export function Preview({ step, selected, tried, before, after, outputs, failures }: Api["Preview"]) {
  const samples = [
    { title: "Before", rows: before },
    { title: "After the correction", rows: after },
    ...outputs.map(({ sink, sample }) => ({ title: `At ${sink}`, rows: sample })),
  ];
  return (
    <>
      <Notice tone={failures.length ? "warn" : "good"}>
        <strong>
          Of {tried < selected && `the first ${count(tried)} of `}
          {count(selected)} from {step}:
        </strong>
        {outputs.map(({ sink, rows }) => (
          <p key={sink}>
            {count(rows)} would pass and reach {sink}
          </p>
        ))}
        {failures.map((failure, i) => (
          <p key={i} className="wrap">
            {count(failure.rows)} would fail at {failure.step} with {failure.code}: {failure.message}
          </p>
        ))}
      </Notice>
      {samples.map(
        ({ title, rows }) =>
          rows.rows.length > 0 && (
            <Card key={title} title={title}>
              <RowsTable label={`${title}, from ${step}`} data={rows} />
            </Card>
          ),
      )}
    </>
  );
}
