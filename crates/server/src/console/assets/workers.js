// The workers of the vector database.

import { note, prose, span, state } from "./dom.js";
import { capitalized, plural } from "./format.js";
import { framed } from "./frame.js";

export const hasVectorDatabase = ({ data, workers }) => data != null && (data.collections > 0 || workers.total > 0);

export const catalogSize = ({ data }) => `${plural(data.collections, "collection")}, ${plural(data.partitions, "partition")}`;

function workerState({ connected, draining, sick }) {
  if (sick.length > 0) return state("warning", "Sick");
  if (connected === false) return state("warning", "Disconnected");
  if (draining) return state("muted", "Draining");
  return connected ? state("good", "Connected") : state("muted", "Unknown");
}

export function workersTable(cluster) {
  const { workers } = cluster;
  const waiting = workers.unassigned.map((work) => (work.or_more ? "at least " : "") + plural(work.count, work.kind));
  const unassigned =
    waiting.length > 0 && note(prose(`Unassigned: ${waiting.join(", ")}. \`quorate explain COLLECTION\` tells why.`));
  if (workers.total === 0) return [note("No worker of the vector database has a session."), unassigned];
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
