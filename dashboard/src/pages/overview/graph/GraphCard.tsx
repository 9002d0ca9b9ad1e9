import { Background, Controls, MiniMap, ReactFlow, useReactFlow, useViewportStore } from "@xyflow/react";
import { useEffect, useMemo, useRef } from "react";
import type { Api } from "../../../api/types";
import { Card } from "../../../components/Layout";
import { select, useSelection } from "../selection";
import { GraphContext } from "./context";
import { layout, STAGE_SIZE, type Layout } from "./layout";
import { LinkLine } from "./LinkLine";
import { StageBox } from "./StageBox";
import "@xyflow/react/dist/base.css";
import "./graph.css";

const NODE_TYPES = { stage: StageBox };
const EDGE_TYPES = { link: LinkLine };
/** A graph that does not fit at this zoom is shown in part instead of smaller. */
const LEGIBLE_ZOOM = 0.72;
const LARGE_GRAPH_STAGES = 8;

export function GraphCard({ graph, activity }: { graph: Api["Graph"]; activity: Api["Activity"] }) {
  const placed = useMemo(() => layout(graph), [graph]);
  const selection = useSelection(graph);
  const large = graph.stages.length > LARGE_GRAPH_STAGES;
  const canvas = useRef<HTMLDivElement>(null);
  function goTo(stage: string) {
    select({ stage });
    canvas.current?.scrollIntoView({ block: "nearest" });
  }
  const picker = (
    <select
      aria-label="Go to stage"
      value={selection.stage?.id ?? ""}
      onChange={(event) => goTo(event.target.value)}
    >
      <option value="">Go to stage…</option>
      {graph.stages.map(({ id, name }) => (
        <option key={id} value={id}>
          {name}
        </option>
      ))}
    </select>
  );
  return (
    <Card
      title="Stages"
      actions={picker}
      footer="Select a stage for its columns, or a link for its live rows. Drag to move the graph."
    >
      <div ref={canvas} className={placed.width > 3 * STAGE_SIZE.width ? "graph wide" : "graph"}>
        <GraphContext value={{ activity, ...selection }}>
          <ReactFlow
            key={graph.version}
            defaultNodes={placed.nodes}
            defaultEdges={placed.edges}
            nodeTypes={NODE_TYPES}
            edgeTypes={EDGE_TYPES}
            nodesDraggable={false}
            nodesConnectable={false}
            nodesFocusable={false}
            edgesFocusable={false}
            elementsSelectable={false}
            panActivationKeyCode={null}
            deleteKeyCode={null}
            zoomOnScroll={false}
            panOnScroll={large}
            preventScrolling={large}
            onlyRenderVisibleElements={large}
            minZoom={0.1}
            maxZoom={1.5}
            onEdgeClick={(_, edge) => select({ link: edge.id })}
          >
            <Background color="var(--border-strong)" gap={18} />
            <Controls showInteractive={false} position="top-left" />
            {large && (
              <MiniMap
                pannable
                className="wide-only"
                position="top-right"
                style={{ width: 110, height: 150 }}
              />
            )}
            <Camera placed={placed} focus={selection.stage?.id} />
          </ReactFlow>
        </GraphContext>
      </div>
    </Card>
  );
}

/** Shows the whole graph if it is legible that way; otherwise its first stage, or the selected one. */
function Camera({ placed, focus }: { placed: Layout; focus?: string }) {
  const { setCenter, viewportInitialized } = useReactFlow();
  const width = useViewportStore((state) => state.width);
  const height = useViewportStore((state) => state.height);
  const zoom = Math.min(1, width / placed.width, height / placed.height);
  const fits = zoom >= LEGIBLE_ZOOM;

  useEffect(() => {
    if (!viewportInitialized) return;
    const top = placed.nodes.reduce((a, b) => (b.position.y < a.position.y ? b : a));
    if (fits) void setCenter(placed.width / 2, placed.height / 2, { zoom });
    else
      void setCenter(top.position.x + STAGE_SIZE.width / 2, height / 2 / LEGIBLE_ZOOM, {
        zoom: LEGIBLE_ZOOM,
      });
  }, [placed, fits, zoom, width, height, setCenter, viewportInitialized]);

  useEffect(() => {
    const at = placed.nodes.find((node) => node.id === focus)?.position;
    if (viewportInitialized && at && !fits)
      void setCenter(at.x + STAGE_SIZE.width / 2, at.y + STAGE_SIZE.height / 2, { zoom: 1 });
  }, [placed, focus, fits, width, height, setCenter, viewportInitialized]);
  return null;
}
