import { useViewportStore } from "@xyflow/react";
import { createContext } from "react";
import type { Api } from "../../../api/types";

/** Figures reach stages and links by context, so that an update neither lays out nor measures the graph. */
export const GraphContext = createContext<{
  activity?: Api["Activity"];
  stage?: Api["Stage"];
  link?: Api["Link"];
}>({});

/** Whether figures would be too small to read. Leaving them out keeps a large graph fast. */
export const useZoomedOut = () => useViewportStore((state) => state.transform[2] < 0.5);
