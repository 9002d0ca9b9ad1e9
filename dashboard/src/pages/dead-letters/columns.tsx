/** The columns of a list of dead letters. */
import type { Api } from "../../api/types";
import { Status } from "../../components/Indicators";
import { Value, type Column } from "../../components/Table";
import { dateTime, valueText } from "../../lib/format";
import { FIELD, type Letter } from "./queries";

const STATUS: Column<Letter> = {
  title: "Status",
  cell: ({ status }) =>
    typeof status === "string" && (
      <Status tone={status === "open" ? "bad" : "neutral"}>{status.replace("-", " ")}</Status>
    ),
};

export function letterColumns(letters: Letter[], fields: Api["Column"][], all: boolean): Column<Letter>[] {
  const hasFields = (letter: Letter) => fields.some(({ name }) => letter[name] != null);
  const isBlamed = (name: string) => (letter: Letter) => name.slice(FIELD.length) === letter.column_name;
  const ofField = ({ name, type }: Api["Column"]): Column<Letter> => ({
    title: name.slice(FIELD.length),
    hint: type,
    cell: (letter) =>
      isBlamed(name)(letter) ? (
        <mark data-tone="bad" title="This value has failed">
          <Value value={letter[name]} />
        </mark>
      ) : (
        hasFields(letter) && <Value value={letter[name]} />
      ),
  });
  const record: Column<Letter> = {
    title: "Record",
    cell: (letter) => !hasFields(letter) && <Value value={letter.preview ?? letter.row_json ?? letter.raw} />,
  };
  // In a wide row, a failed value would otherwise be out of sight.
  const rank = ({ name }: Api["Column"]) => Number(!letters.some(isBlamed(name)));
  return [
    ...(all ? [STATUS] : []),
    { title: "Error", className: "wrap", cell: (letter) => valueText(letter.message) },
    ...fields.toSorted((a, b) => rank(a) - rank(b)).map(ofField),
    ...(letters.every(hasFields) ? [] : [record]),
    {
      title: "Failed at",
      className: "muted",
      cell: (letter) => dateTime(Date.parse(valueText(letter.failed_at)) * 1000),
    },
  ];
}
