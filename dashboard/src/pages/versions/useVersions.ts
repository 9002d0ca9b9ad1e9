import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { api, body } from "../../api/client";
import type { PipelineId } from "../../api/types";

/** Newest first. */
export const useVersions = (id: PipelineId, current: number) =>
  useQuery({
    queryKey: [id, "versions", current],
    queryFn: () => body(api.GET("/v1/pipelines/{namespace}/{name}/versions", { params: { path: id } })),
    select: (page) => page.items.toSorted((a, b) => b.version - a.version),
    placeholderData: keepPreviousData,
  });
