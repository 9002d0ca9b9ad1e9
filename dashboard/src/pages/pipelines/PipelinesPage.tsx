import { Plus, SearchX, Workflow } from "lucide-react";
import { useOverview } from "../../api/live";
import { useIdentity } from "../../api/session";
import { fullName, type Api, type Pipeline } from "../../api/types";
import { PHASE_TONES } from "../../components/Indicators";
import { Fact, PageHeader } from "../../components/Layout";
import { Empty, Streamed } from "../../components/States";
import { needsAttention } from "../../lib/attention";
import { count, plural, rate, total } from "../../lib/format";
import { setParams, useRoute } from "../../lib/route";
import { PipelineTable } from "./PipelineTable";

export function PipelinesPage() {
  const { mayOperate, standalone } = useIdentity();
  const live = useOverview();
  return (
    <>
      <PageHeader title="Pipelines">
        {mayOperate && !standalone && (
          <a className="button primary push" href="#/new">
            <Plus /> New pipeline
          </a>
        )}
      </PageHeader>
      <Streamed live={live}>
        {(overview) =>
          overview.items.length ? (
            <>
              <Totals items={overview.items} />
              <FilteredList overview={overview} />
            </>
          ) : (
            <div className="card">
              <Empty title="No pipelines yet" Icon={Workflow}>
                Operators create one with “New pipeline”, or with{" "}
                <code>conveyorctl apply -f pipeline.yaml</code>.
              </Empty>
            </div>
          )
        }
      </Streamed>
    </>
  );
}

function Totals({ items }: { items: Pipeline[] }) {
  const attention = items.filter(needsAttention).length;
  const errors = total(items.map((item) => item.errorsPerSecond));
  return (
    <dl className="card stats">
      <Fact label="Running">
        {count(items.filter((item) => item.phase === "running").length)} of {count(items.length)}
      </Fact>
      <Fact label="Need attention" tone={attention ? "warn" : undefined}>
        {count(attention)}
      </Fact>
      <Fact label="Rows read">{rate(total(items.map((item) => item.rowsInPerSecond)))}</Fact>
      <Fact label="Rows written">{rate(total(items.map((item) => item.rowsOutPerSecond)))}</Fact>
      <Fact label="Rows failing" tone={errors ? "bad" : undefined}>
        {rate(errors)}
      </Fact>
    </dl>
  );
}

function FilteredList({ overview: { items, atUs } }: { overview: Api["Overview"] }) {
  const { params } = useRoute();
  const [search = "", phase = "", namespace = ""] = ["search", "phase", "namespace"].map(
    (name) => params.get(name) ?? "",
  );
  const namespaces = [...new Set(items.map((item) => item.namespace))].sort();
  const shown = items
    .filter((item) => fullName(item).toLowerCase().includes(search.trim().toLowerCase()))
    .filter((item) => !namespace || item.namespace === namespace)
    .filter((item) => !phase || (phase === "attention" ? needsAttention(item) : item.phase === phase));
  return (
    <div className="card">
      <header className="row">
        <input
          type="search"
          aria-label="Search pipelines"
          placeholder="Search pipelines"
          size={28}
          value={search}
          onChange={(event) => setParams({ search: event.target.value })}
        />
        <select
          aria-label="Phase"
          value={phase}
          onChange={(event) => setParams({ phase: event.target.value })}
        >
          <option value="">All phases</option>
          <option value="attention">Need attention</option>
          {Object.keys(PHASE_TONES).map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <select
          aria-label="Namespace"
          value={namespace}
          onChange={(event) => setParams({ namespace: event.target.value })}
        >
          <option value="">All namespaces</option>
          {namespaces.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <span className="muted small push" role="status">
          {plural(shown.length, "pipeline")}
        </span>
      </header>
      {shown.length ? (
        <PipelineTable items={shown} nowUs={atUs} />
      ) : (
        <Empty title="No pipeline matches" Icon={SearchX}>
          <a href="#/pipelines">Clear the filters</a> to see all of them.
        </Empty>
      )}
    </div>
  );
}
