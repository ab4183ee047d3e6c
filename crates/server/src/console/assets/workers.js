// The tables of workers, pools and roles.

import { html, note, prose, span, state, table } from "./dom.js";
import { capitalized, count, elapsed, plural } from "./format.js";

const NO_STATE = "This replica has no copy of the cluster's state.";
const HIDDEN = "Names are hidden because clients must authenticate.";

export function framed(cluster, columns, { rows, total }, command) {
  const remarks = [
    rows.length < total && `Showing ${count(rows.length)} of ${count(total)}.`,
    cluster.names_hidden && HIDDEN,
  ].filter(Boolean);
  return [
    html("div", { class: "scroll" }, table(columns, rows)),
    remarks.length > 0 && note(prose(`${remarks.join(" ")} \`${command}\` lists them all.`)),
  ];
}

function workerState({ connected, draining, sick }) {
  if (sick.length > 0) return state("warning", "Sick");
  if (connected === false) return state("warning", "Disconnected");
  if (draining) return state("muted", "Draining");
  return connected ? state("good", "Connected") : state("muted", "Unknown");
}

export function workersTable(cluster) {
  const { workers } = cluster;
  if (!workers) return note(NO_STATE);
  const waiting = workers.unassigned.map((work) => (work.or_more ? "at least " : "") + plural(work.count, work.kind));
  const unassigned =
    waiting.length > 0 && note(prose(`Unassigned: ${waiting.join(", ")}. \`quorate explain COLLECTION\` tells why.`));
  if (workers.total === 0) {
    if (cluster.pools?.rows.some((pool) => pool.workers > 0)) return [note("All workers belong to pools."), unassigned];
    return [note("No worker has a session. Clients of the etcd API, such as Milvus, hold leases instead."), unassigned];
  }
  const name = (worker) => [span("name", worker.name ?? `Worker ${worker.id}`), span("address", worker.address)];
  const holds = ({ holds }) => (holds.length ? span("chips", holds.map((load) => span("chip", plural(load.count, load.kind)))) : null);
  const collections = (worker) =>
    worker.collections.length ? [...worker.collections, ...(worker.more_collections ? ["…"] : [])].join(", ") : null;
  const problem = ({ sick }) => sick.map(({ fault, kind, why }) => `${capitalized(fault)} at ${kind}s${why ? `: ${why}` : ""}`).join("; ") || null;
  const columns = [
    { title: "Worker", class: "first", cell: name },
    { title: "Kind", cell: (worker) => capitalized(worker.kind) },
    { title: "Status", cell: workerState },
    workers.rows.some(problem) && { title: "Problem", class: "wide text", cell: problem },
    !cluster.names_hidden && { title: "Zone", class: "text", cell: (worker) => worker.zone || null },
    { title: "Holds", class: "wide", cell: holds },
    !cluster.names_hidden && { title: "Collections", class: "wide text", cell: collections },
  ];
  return [framed(cluster, columns.filter(Boolean), workers, "quorate sessions list"), unassigned];
}

function poolState(pool) {
  if (pool.workers === 0) return state("warning", "No workers");
  if (pool.sick_workers > 0 || pool.set_aside > 0) return state("warning", "Failures");
  return pool.waiting > 0 ? state("muted", "Placing") : state("good", "Placed");
}

export function poolsTable(cluster) {
  const { pools } = cluster;
  if (!pools) return note(NO_STATE);
  if (pools.total === 0) return note(prose("No pools. `quorate pool put` adds an item for your own workers."));
  const number = (title, field) => ({ title, class: "number", cell: (pool) => count(pool[field]) });
  const columns = [
    { title: "Pool", class: "first", cell: (pool) => span("name", pool.name ?? `Pool ${pools.rows.indexOf(pool) + 1}`) },
    { title: "Status", cell: poolState },
    number("Items", "items"),
    number("Waiting", "waiting"),
    number("Set aside", "set_aside"),
    ...(pools.rows.some((pool) => pool.standbys > 0) ? [number("Standbys", "standbys")] : []),
    number("Workers", "workers"),
    number("Sick", "sick_workers"),
  ];
  return framed(cluster, columns, pools, "quorate pool list");
}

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
