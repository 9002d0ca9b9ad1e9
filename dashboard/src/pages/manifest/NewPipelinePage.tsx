import { api, body } from "../../api/client";
import { fullName } from "../../api/types";
import { PageHeader } from "../../components/Layout";
import type { Draft } from "./draft";
import { ManifestEditor } from "./ManifestEditor";

const TEMPLATE = `apiVersion: etl.router/v1
kind: Pipeline
metadata:
  name: my-pipeline
spec:
  checkpoint: {interval: 2s}
  source:
    name: events
    generator: {rowsPerSecond: 100}
  steps:
    - name: purchases
      filter: event = 'purchase'
  sink:
    name: out
    blackhole: {}
`;

async function plan({ text }: Draft) {
  const { pipelines } = await body(api.POST("/v1/plan", { body: { manifest: text } }));
  const [planned] = pipelines;
  if (!planned || pipelines.length > 1)
    throw new Error("The manifest must have exactly one pipeline. Use `conveyorctl apply` for others.");
  if (planned.fromVersion > 0 || planned.phase)
    throw new Error(
      `\`${fullName(planned)}\` already exists. Choose another name, or edit it on its own page.`,
    );
  return planned;
}

export default function NewPipelinePage() {
  return (
    <>
      <PageHeader title="New pipeline" />
      <ManifestEditor draftKey="new" stored={{ text: TEMPLATE, version: 0 }} plan={plan} />
    </>
  );
}
