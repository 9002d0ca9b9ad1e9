import { Cpu } from "lucide-react";
import type { Api } from "../../api/types";
import { Card, Fact } from "../../components/Layout";
import { Notice, Sentence } from "../../components/Notice";
import { Empty, Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { bytes, count, dateTime, duration } from "../../lib/format";
import type { TabProps } from "./tab";
import { useStatus } from "./useStatus";
import { useTimeline } from "./useTimeline";

const TASKS: Column<Api["PlacedTask"]>[] = [
  { title: "Node", cell: (task) => <strong>{task.name}</strong> },
  { title: "Subtask", cell: (task) => task.subtask },
  { title: "Sidecar", cell: (task) => task.sidecar },
];

const NODES: Column<Api["NodeStatus"]>[] = [
  { title: "Node", cell: (node) => <strong>{node.name}</strong> },
  { title: "Rows in", className: "number", cell: (node) => count(node.counters.rowsIn) },
  { title: "Rows out", className: "number", cell: (node) => count(node.counters.rowsOut) },
  { title: "Filtered", className: "number", cell: (node) => count(node.counters.filtered) },
  { title: "Dead letters", className: "number", cell: (node) => count(node.counters.deadLetters) },
  { title: "Watermark", className: "number", cell: (node) => dateTime(node.watermarkUs) },
];

const WITH_STATE: Column<Api["NodeStatus"]>[] = [
  ...NODES,
  { title: "Folded", className: "number", cell: (node) => count(node.counters.folded ?? 0) },
  { title: "Produced", className: "number", cell: (node) => count(node.counters.produced ?? 0) },
  { title: "Late", className: "number", cell: (node) => count(node.counters.late ?? 0) },
];

const CHECKPOINTS: Column<Api["Checkpoint"]>[] = [
  { title: "Epoch", cell: (one) => <strong>{one.epoch}</strong> },
  { title: "Time", cell: (one) => dateTime(one.atUs) },
  { title: "Duration", className: "number", cell: (one) => duration(one.durationSeconds) },
  { title: "State", className: "number", cell: (one) => bytes(one.stateBytes) },
  { title: "Staged output", className: "number", cell: (one) => bytes(one.outputBytes) },
];

export function TasksTab({ id }: TabProps) {
  const status = useStatus(id);
  const checkpoints = useTimeline(id).data?.checkpoints.toReversed();
  return (
    <Loaded query={status}>
      {({ tasks, nodes, epoch, epochs, incarnation, lastFailure, windows }) => (
        <>
          {lastFailure && (
            <Notice tone="warn">
              <strong>Last failure</strong>
              <Sentence text={lastFailure} />
            </Notice>
          )}
          <dl className="card stats">
            <Fact label="Run attempt">{count(incarnation)}</Fact>
            <Fact label="Committed epoch">{count(epoch)}</Fact>
            <Fact label="Last checkpoint took">
              {duration(epochs?.commits ? epochs.lastDurationSeconds : null)}
            </Fact>
            <Fact label="Aborted checkpoints">{count(epochs?.failures)}</Fact>
          </dl>
          <Card title="Tasks">
            {tasks.length ? (
              <Table label="Tasks" columns={TASKS} rows={tasks} />
            ) : (
              <Empty title="No tasks are running" Icon={Cpu}>
                They appear when the pipeline starts or resumes.
              </Empty>
            )}
          </Card>
          {!!nodes?.length && (
            <Card title="Nodes" footer="A node is a group of stages that run in the same tasks.">
              <Table label="Nodes" columns={windows?.length ? WITH_STATE : NODES} rows={nodes} />
            </Card>
          )}
          {!!checkpoints?.length && (
            <Card title="Recent checkpoints">
              <Table label="Checkpoints" columns={CHECKPOINTS} rows={checkpoints} />
            </Card>
          )}
        </>
      )}
    </Loaded>
  );
}
