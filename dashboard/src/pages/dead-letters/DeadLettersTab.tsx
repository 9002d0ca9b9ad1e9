import { CircleCheck, Lock } from "lucide-react";
import { useIdentity } from "../../api/session";
import type { Api } from "../../api/types";
import { Card } from "../../components/Layout";
import { Empty, Loaded } from "../../components/States";
import { Table, type Column } from "../../components/Table";
import { ago, count } from "../../lib/format";
import { setParams, useRoute } from "../../lib/route";
import type { TabProps } from "../pipeline/tab";
import { Letters } from "./Letters";
import { useGroups } from "./queries";
import { ReplayProgress } from "./ReplayProgress";
import { SqlConsole } from "./SqlConsole";

type Group = Api["DeadLetterGroup"];

const select = (group?: Group) => setParams({ step: group?.stepId ?? "", code: group?.code ?? "" });

export default function DeadLettersTab({ id, activity }: TabProps) {
  const { deadLetters } = useIdentity();
  const groups = useGroups(id);
  const { params } = useRoute();
  // The graph links here with a stage's name, and the table with an id.
  const find = (key: "stepId" | "step") => groups.data?.items.find((g) => g[key] === params.get("step"));
  const chosen = params.get("step");
  // A step without dead letters stays selected: otherwise Replay and Purge would apply to all others.
  const step = chosen ? (find("stepId") ?? find("step") ?? { step: chosen, stepId: chosen }) : undefined;
  const scope = step && { ...step, code: params.get("code") ?? undefined };
  const isSelected = (other: Group) =>
    other.stepId === scope?.stepId && (!scope.code || other.code === scope.code);
  const columns: Column<Group>[] = [
    {
      title: "Step",
      cell: (g) =>
        deadLetters ? (
          <button
            className="link"
            aria-pressed={isSelected(g)}
            onClick={() => select(isSelected(g) && scope?.code ? undefined : g)}
          >
            {g.step}
          </button>
        ) : (
          g.step
        ),
    },
    {
      title: "Reason",
      cell: (g) => (
        <span className="badge" data-tone={g.open ? "bad" : "neutral"}>
          {g.code}
        </span>
      ),
    },
    { title: "Open", className: "number", cell: (g) => <strong>{count(g.open)}</strong> },
    { title: "Replayed", className: "number", cell: (g) => count(g.replayed) },
    { title: "First failed", className: "number", cell: (g) => ago(g.firstUs, activity.atUs) },
    { title: "Last failed", className: "number", cell: (g) => ago(g.lastUs, activity.atUs) },
  ];
  return (
    <Loaded query={groups}>
      {({ items }) =>
        items.length ? (
          <>
            {deadLetters && <ReplayProgress id={id} />}
            <Card
              title="By step and reason"
              actions={
                scope && (
                  <button className="link" onClick={() => select()}>
                    Show all groups
                  </button>
                )
              }
            >
              <Table label="Groups" columns={columns} rows={items} isSelected={isSelected} />
            </Card>
            {deadLetters ? (
              <>
                <Letters id={id} scope={scope} />
                <SqlConsole id={id} />
              </>
            ) : (
              <Empty title="You may not read these rows" Icon={Lock}>
                They can hold values from before masking. Ask an admin for a token with the{" "}
                <code>dead-letters</code> permission.
              </Empty>
            )}
          </>
        ) : (
          <div className="card">
            <Empty title="No dead letters" Icon={CircleCheck}>
              A row that fails appears here after the next commit, with its error.
            </Empty>
          </div>
        )
      }
    </Loaded>
  );
}
