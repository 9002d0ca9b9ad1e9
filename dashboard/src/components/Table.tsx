import { useState, type ReactNode } from "react";
import type { Api } from "../api/types";
import { valueText, visibleText, type Maybe } from "../lib/format";
import { Scroll } from "./Layout";

export interface Column<T> {
  title: string;
  cell: (row: T) => ReactNode;
  className?: string;
  hint?: string;
  /** Makes it sortable. */
  key?: (row: T) => Maybe<number | string>;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  isSelected?: (row: T) => boolean;
}

export function Table<T>({ label, columns, rows, isSelected }: Props<T>) {
  const [sort, setSort] = useState<{ title: string; sign: number }>();
  const key = columns.find(({ title }) => title === sort?.title)?.key;
  const compare = (a: Maybe<number | string>, b: Maybe<number | string>) =>
    typeof a === "string" ? a.localeCompare(String(b), "en", { numeric: true }) : (a ?? -1) - Number(b ?? -1);
  const sorted = key && sort ? rows.toSorted((a, b) => sort.sign * compare(key(a), key(b))) : rows;
  const sortBy = ({ title, className }: Column<T>) =>
    setSort({ title, sign: title === sort?.title ? -sort.sign : className === "number" ? -1 : 1 });
  return (
    <Scroll label={label}>
      <table>
        <thead>
          <tr>
            {columns.map((column, i) => (
              <th
                key={i}
                className={column.className}
                title={column.hint}
                aria-sort={
                  column.title !== sort?.title ? undefined : sort.sign < 0 ? "descending" : "ascending"
                }
              >
                {column.key ? <button onClick={() => sortBy(column)}>{column.title}</button> : column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {sorted.map((row, index) => (
            <tr key={index} className={isSelected?.(row) ? "selected" : undefined}>
              {columns.map((column, i) => (
                <td key={i} className={column.className}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Scroll>
  );
}

export function Value({ value }: { value: unknown }) {
  if (value == null) return <i className="muted">null</i>;
  const text = valueText(value);
  return (
    <span className="cell mono truncate" title={text}>
      {visibleText(text)}
    </span>
  );
}

/** Rows of users' data. */
export function RowsTable({ label, data }: { label: string; data: Api["Rows"] }) {
  const columns = data.columns.map(({ name, type }, i): Column<unknown[]> => ({
    title: name,
    hint: type,
    className: /^(u?int\d|float|decimal)/.test(type) ? "number" : undefined,
    cell: (row) => <Value value={row[i]} />,
  }));
  return <Table label={label} columns={columns} rows={data.rows} />;
}
