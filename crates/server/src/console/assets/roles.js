// The table of roles.

import { html, note, prose, span, state } from "./dom.js";
import { elapsed } from "./format.js";
import { NO_STATE, framed } from "./frame.js";

function roleState({ holder, successor }) {
  if (!holder) return state("warning", "Vacant");
  if (holder.revoked) return state("warning", "Revoked");
  if (holder.stop_requested) return state("warning", successor ? `Moving to ${successor}` : "Moving");
  return state("good", "Held");
}

export function rolesTable(cluster) {
  const { roles } = cluster;
  if (!roles) return note(NO_STATE);
  if (roles.total === 0) return note(prose("No roles. `quorate run` keeps one copy of a program active, with others on standby."));
  const candidate = ({ name, priority, eligible, holds }) =>
    span(holds ? "chip accent" : "chip", name && [html("b", {}, name), " "], `priority ${priority}`, !eligible && ", not eligible");
  const columns = [
    { title: "Role", class: "first", cell: (role) => span("name", role.name ?? `Role ${roles.rows.indexOf(role) + 1}`) },
    { title: "Status", cell: roleState },
    !cluster.names_hidden && { title: "Holder", class: "text", cell: ({ holder }) => holder?.name || null },
    { title: "Held for", class: "number", cell: ({ holder }) => holder && elapsed(cluster.now_unix_ms - holder.since_unix_ms) },
    { title: "Token", class: "number", cell: ({ holder }) => holder && String(holder.token) },
    { title: "Candidates", class: "wide", cell: ({ candidates }) => (candidates.length ? span("chips", candidates.map(candidate)) : null) },
  ];
  return framed(cluster, columns.filter(Boolean), roles, "quorate role list");
}
