import type { ReactNode } from "react";
import type { Api } from "../api/types";
import { valueText, visibleText } from "../lib/format";
import { Scroll } from "./Layout";

export interface Column<T> {
  title: string;
  cell: (row: T) => ReactNode;
  className?: string;
  hint?: string;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  isSelected?: (row: T) => boolean;
}

export function Table<T>({ label, columns, rows, isSelected }: Props<T>) {
  return (
    <Scroll label={label}>
      <table>
        <thead>
          <tr>
            {columns.map((column, i) => (
              <th key={i} className={column.className} title={column.hint}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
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
