import { Empty } from "../components/States";
import { lazyPage } from "../lib/lazy";
import { ClusterPage } from "../pages/cluster/ClusterPage";
import { DeadLettersPage } from "../pages/dead-letters/DeadLettersPage";
import { PipelinePage } from "../pages/pipeline/PipelinePage";
import { PipelinesPage } from "../pages/pipelines/PipelinesPage";

const GraphqlPage = lazyPage(() => import("../pages/graphql/GraphqlPage"));
const NewPipelinePage = lazyPage(() => import("../pages/manifest/NewPipelinePage"));

export function Routes({ segments }: { segments: string[] }) {
  const [section = "pipelines", namespace, name, tab = ""] = segments;
  switch (section) {
    case "pipelines":
      return namespace && name ? <PipelinePage id={{ namespace, name }} tab={tab} /> : <PipelinesPage />;
    case "new":
      return <NewPipelinePage />;
    case "dead-letters":
      return <DeadLettersPage />;
    case "cluster":
      return <ClusterPage />;
    case "graphql":
      return <GraphqlPage />;
    default:
      return (
        <Empty title="This page does not exist">
          Go to the <a href="#/">list of pipelines</a>.
        </Empty>
      );
  }
}
