import { keepPreviousData, useQuery } from "@tanstack/react-query";
import { api, body, ifMatch } from "../../api/client";
import { useIdentity } from "../../api/session";
import { fullName } from "../../api/types";
import { Notice } from "../../components/Notice";
import { Loaded } from "../../components/States";
import type { TabProps } from "../pipeline/tab";
import type { Draft } from "./draft";
import { ManifestEditor } from "./ManifestEditor";

export default function ManifestTab({ id, activity }: TabProps) {
  const { standalone } = useIdentity();
  const stored = useQuery({
    queryKey: [id, "current-manifest", activity.pipeline.version],
    queryFn: () => body(api.GET("/v1/pipelines/{namespace}/{name}/manifest", { params: { path: id } })),
    placeholderData: keepPreviousData,
    gcTime: 0,
  });
  const plan = ({ text, version }: Draft) =>
    body(
      api.PUT("/v1/pipelines/{namespace}/{name}", {
        params: { path: id, query: { validate_only: true }, header: ifMatch(version) },
        // A dry run that accepts the loss lists it instead of failing.
        body: { manifest: text, acceptStateLoss: true },
      }),
    );
  return (
    <Loaded query={stored}>
      {({ manifest, version }) => (
        <>
          {manifest == null && (
            <Notice tone="info">
              The manifest of this version was not recorded. Paste it here to change the pipeline.
            </Notice>
          )}
          {!standalone && version > 2 && <Detached id={id} activity={activity} />}
          <ManifestEditor draftKey={fullName(id)} stored={{ text: manifest ?? "", version }} plan={plan} />
        </>
      )}
    </Loaded>
  );
}

/** Says so if an earlier plan is in force again, as after a rollback, and follows no stored object. */
function Detached({ id, activity }: TabProps) {
  const { data: earlier } = useQuery({
    queryKey: [id, "current-manifest", "detached", activity.pipeline.version],
    queryFn: async () => {
      const { items } = await body(
        api.GET("/v1/pipelines/{namespace}/{name}/versions", { params: { path: id } }),
      );
      const same = items.slice(0, -1).find(({ planSha256 }) => planSha256 === items.at(-1)?.planSha256);
      if (!same) return null;
      let token: string | undefined;
      do {
        const page = await body(api.GET("/v1/objects", { params: { query: { page_token: token } } }));
        if (page.items.some(({ usedBy }) => usedBy.includes(fullName(id)))) return null;
        token = page.nextPageToken ?? undefined;
      } while (token);
      return same.version;
    },
    gcTime: 0,
  });
  return (
    earlier != null && (
      <Notice tone="info">
        The pipeline runs the plan of version {earlier} again, and follows no stored object. If this manifest
        refers to any, apply it to follow them again.
      </Notice>
    )
  );
}
