import { useQuery } from "@tanstack/react-query";
import { Lock } from "lucide-react";
import { useState } from "react";
import { api, body, problemOf } from "../../api/client";
import { useIdentity } from "../../api/session";
import type { Api, PipelineId } from "../../api/types";
import { Empty, Loaded } from "../../components/States";
import { RowsTable } from "../../components/Table";
import type { TabProps } from "../pipeline/tab";
import { Panel } from "./Panel";
import { linkName } from "./selection";

const MAX_ROWS = 50;

export function LiveRows({
  id,
  graph,
  link,
  activity,
}: TabProps & { graph: Api["Graph"]; link: Api["Link"] }) {
  const { deadLetters } = useIdentity();
  const [following, setFollowing] = useState(true);
  return (
    <Panel
      title={`Live rows ${linkName(graph, link)}`}
      actions={
        <label>
          <input
            type="checkbox"
            checked={following}
            onChange={(event) => setFollowing(event.target.checked)}
          />{" "}
          Follow
        </label>
      }
      footer={
        <>
          A sample, newest first.{" "}
          {link.when && (
            <>
              Condition: <code>{link.when}</code>
            </>
          )}
        </>
      }
    >
      {link.fused && !deadLetters ? (
        <Empty title="These rows may not be masked yet" Icon={Lock}>
          Ask an admin for a token with the <code>dead-letters</code> permission.
        </Empty>
      ) : activity.stages.length ? (
        <Tap id={id} version={graph.version} link={link.id} following={following} />
      ) : (
        <Empty title="No tasks are running">Rows appear when the pipeline starts or resumes.</Empty>
      )}
    </Panel>
  );
}

function Tap({
  id,
  version,
  link,
  following,
}: {
  id: PipelineId;
  version: number;
  link: string;
  following: boolean;
}) {
  const rows = useQuery({
    queryKey: [id, "tap", version, link],
    queryFn: async ({ client, queryKey, signal }) => {
      const params = { path: id, query: { link, limit: 10 } };
      const next = await body(api.GET("/v1/pipelines/{namespace}/{name}/tap", { params, signal }));
      const old = client.getQueryData<Api["Rows"]>(queryKey);
      if (old && !next.rows.length) return old;
      return { ...next, rows: [...next.rows.toReversed(), ...(old?.rows ?? [])].slice(0, MAX_ROWS) };
    },
    refetchInterval: ({ state }) => following && problemOf(state.error)?.status !== 403 && 1500,
    refetchOnWindowFocus: following,
    gcTime: 0,
  });
  return (
    <Loaded query={rows}>
      {(data) =>
        data.rows.length ? (
          <RowsTable label="Rows" data={data} />
        ) : (
          <Empty title="Waiting for rows">None have passed since you opened this link.</Empty>
        )
      }
    </Loaded>
  );
}
