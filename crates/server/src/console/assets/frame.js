// What the tables of pools, roles, workers and a program's rows share.

import { html, note, prose, table } from "./dom.js";
import { count } from "./format.js";

export const NO_STATE = "This replica has no copy of the cluster's state.";

/** A table that scrolls, and names the `command` that lists the rows or names that it leaves out. */
export function framed(cluster, columns, { rows, total }, command) {
  const remarks = [
    rows.length < total && `Showing ${count(rows.length)} of ${count(total)}.`,
    cluster.names_hidden && "Names are hidden without a login.",
  ].filter(Boolean);
  return [
    html("div", { class: "scroll" }, table(columns, rows)),
    remarks.length > 0 && note(prose(`${remarks.join(" ")} \`${command}\` lists them all.`)),
  ];
}
