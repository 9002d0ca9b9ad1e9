import { useQuery } from "@tanstack/react-query";
import { api, body } from "../../api/client";
import type { PipelineId } from "../../api/types";

export const useTimeline = (id: PipelineId) =>
  useQuery({
    queryKey: [id, "timeline"],
    queryFn: () => body(api.GET("/v1/pipelines/{namespace}/{name}/timeline", { params: { path: id } })),
    refetchInterval: 4000,
  });
