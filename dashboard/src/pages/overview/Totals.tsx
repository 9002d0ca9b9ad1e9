import type { Api, PipelineId } from "../../api/types";
import { Fact } from "../../components/Layout";
import { count, total } from "../../lib/format";
import { useStatus } from "../pipeline/useStatus";

/** What a finished job has read and written. */
export function Totals({ id, graph }: { id: PipelineId; graph?: Api["Graph"] }) {
  const nodes = useStatus(id).data?.nodes ?? [];
  const counters = (kind: string) =>
    nodes
      .filter(({ name }) => graph?.stages.some((stage) => stage.node === name && stage.kind === kind))
      .map((node) => node.counters);
  return (
    <>
      <Fact label="Read in total">{count(total(counters("source").map(({ rowsIn }) => rowsIn)))}</Fact>
      <Fact label="Written in total">{count(total(counters("sink").map(({ rowsOut }) => rowsOut)))}</Fact>
      <Fact label="Filtered in total">{count(total(nodes.map((node) => node.counters.filtered)))}</Fact>
    </>
  );
}
