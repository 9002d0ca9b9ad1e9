/** Requests about a pipeline's dead letters. */
import { useQuery } from "@tanstack/react-query";
import { api, ApiError, body, queries, send } from "../../api/client";
import type { Api, PipelineId } from "../../api/types";
import { valueText } from "../../lib/format";
import { pipelineHref } from "../../lib/route";

const PATH = "/v1/pipelines/{namespace}/{name}/dead-letters";

/** What the columns for the fields of a row begin with. */
export const FIELD = "row.";

const REFRESH_MS = 10_000;

/** A step, and optionally one of its reasons. */
export type Scope = Pick<Api["DeadLetterGroup"], "step" | "stepId"> & { code?: string };
export type Filter = Api["DeadLetterFilter"];
/** A row of the table `dead_letters`, by column. */
export type Letter = Record<string, unknown>;

export const refresh = (id: PipelineId) => queries.invalidateQueries({ queryKey: [id, "dead-letters"] });

export function useGroups(id: PipelineId) {
  return useQuery({
    queryKey: [id, "dead-letters", "groups"],
    queryFn: () => body(api.GET(`${PATH}/groups`, { params: { path: id } })),
    refetchInterval: REFRESH_MS,
  });
}

export function useLetters(id: PipelineId, filter: Filter, all: boolean) {
  const query = {
    step_id: filter.stepId ?? undefined,
    code: filter.code ?? undefined,
    where: filter.where ?? undefined,
    all,
    fields: true,
  };
  return useQuery({
    queryKey: [id, "dead-letters", "rows", query],
    queryFn: async () => {
      const { columns, rows, truncated } = await body(
        api.GET(`${PATH}/rows`, { params: { path: id, query } }),
      );
      const letters = rows.map((row): Letter =>
        Object.fromEntries(columns.map(({ name }, i) => [name, row[i]])),
      );
      return { letters, truncated, fields: columns.filter(({ name }) => name.startsWith(FIELD)) };
    },
    // A list that looks complete must agree with the groups. A longer one holds still for its reader.
    refetchInterval: ({ state }) => state.data?.truncated === false && REFRESH_MS,
    refetchOnWindowFocus: false,
    gcTime: 0,
  });
}

/** Relative to the page, which may be behind a path prefix. */
export function exportHref(id: PipelineId, { stepId, code, where }: Filter, all: boolean, format: string) {
  const query = Object.entries({ format, step_id: stepId, code, where, all, spreadsheet: format === "csv" });
  const given = query.filter(([, value]) => value).map(([name, value]) => [name, String(value)]);
  return `v1/pipelines/${[id.namespace, id.name].map(encodeURIComponent).join("/")}/dead-letters/export?${new URLSearchParams(given)}`;
}

/** A page that shows this dead letter alone, whatever has become of it. */
export function letterHref(id: PipelineId, letter: Letter) {
  const texts = ["pipeline_id", "source", "split"].map(
    (name) => `"${name}" = '${valueText(letter[name]).replaceAll("'", "''")}'`,
  );
  const numbers = ["incarnation", "position", "row_index"].map(
    (name) => `"${name}" = ${valueText(letter[name])}`,
  );
  const query = {
    step: valueText(letter.operator_id),
    where: [...texts, ...numbers].join(" AND "),
    all: "true",
    open: "true",
  };
  return `${pipelineHref(id, "dead-letters")}?${new URLSearchParams(query)}`;
}

export const runSql = (id: PipelineId, sql: string) =>
  body(api.POST(`${PATH}/query`, { params: { path: id }, body: { sql } }));

export const purge = (id: PipelineId, filter: Filter, { dryRun = false } = {}) =>
  body(api.POST(`${PATH}/purge`, { params: { path: id, query: { validate_only: dryRun } }, body: filter }));

export const replay = (id: PipelineId, request: Api["ReplayBody"], { dryRun = false } = {}) =>
  body(api.POST(`${PATH}/replay`, { params: { path: id, query: { validate_only: dryRun } }, body: request }));

/** Hands a replay that has started to `useReplayStatus`. */
export function trackReplay(id: PipelineId, status: Api["ReplayStatus"]) {
  queries.setQueryData([id, "replay"], status);
  void refresh(id);
}

const LATEST_REPLAY = `query ($namespace: String!, $name: String!) {
  latest: replay(namespace: $namespace, name: $name) { state selected written failed error notices }
}`;

/** Asks through GraphQL: REST answers 404 if there is no replay, which browsers log as an error. */
async function latestReplay({ namespace, name }: PipelineId) {
  const response = await send(
    new Request("graphql", {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ query: LATEST_REPLAY, variables: { namespace, name } }),
    }),
  );
  const { data, errors } = (await response.json()) as {
    data?: { latest: Api["ReplayStatus"] | null } | null;
    errors?: { message: string; extensions?: Partial<Api["Problem"]> }[];
  };
  const error = errors?.find(({ extensions }) => extensions?.code !== "no-replay");
  if (error)
    throw new ApiError({ status: 500, code: "unexpected", detail: error.message, ...error.extensions });
  return data?.latest ?? null;
}

/** The latest replay, whoever started it, polled until it ends. */
export function useReplayStatus(id: PipelineId) {
  return useQuery({
    queryKey: [id, "replay"],
    queryFn: async ({ queryKey }) => {
      const before = queries.getQueryData<Api["ReplayStatus"] | null>(queryKey);
      const status = await latestReplay(id);
      if (before?.state === "running" && status?.state !== "running") void refresh(id);
      return status;
    },
    refetchInterval: ({ state }) => state.data?.state === "running" && 1000,
  });
}
