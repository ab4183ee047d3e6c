// The tables of a program that embeds the replica.

import { note, span } from "./dom.js";
import { bytes, count } from "./format.js";
import { framed } from "./frame.js";

export const hasTables = ({ tables }) => tables != null && (tables.total > 0 || tables.data_version !== 0);

export const dataVersion = ({ tables }) => `Data version ${tables.data_version ?? "unreadable"}`;

export function tableSizes(cluster) {
  const { tables } = cluster;
  if (tables.total === 0) return note("No table has rows.");
  const columns = [
    { title: "Table", class: "first", cell: (table) => span("name", table.name ?? `Table ${tables.rows.indexOf(table) + 1}`) },
    { title: "Rows", class: "number", cell: (table) => count(table.rows) },
    { title: "Size", class: "number", cell: (table) => bytes(table.bytes) },
  ];
  return framed(cluster, columns, tables, "quorate table list");
}
