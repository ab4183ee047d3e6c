// The table of pools.

import { html, note, prose, span, state } from "./dom.js";
import { count } from "./format.js";
import { NO_STATE, framed } from "./frame.js";
import { addressOf } from "./pool.js";

function poolState(pool) {
  if (pool.workers === 0) return state("warning", "No workers");
  if (pool.sick_workers > 0 || pool.set_aside > 0) return state("warning", "Failures");
  return pool.waiting > 0 ? state("warning", "Items wait") : state("good", "Placed");
}

export function poolsTable(cluster) {
  const { pools } = cluster;
  if (!pools) return note(NO_STATE);
  if (pools.total === 0) return note(prose("No pools. `quorate pool put` adds an item for your own workers."));
  const name = (pool) =>
    pool.name === null
      ? span("name", `Pool ${pools.rows.indexOf(pool) + 1}`)
      : html("a", { class: "name", href: addressOf({ pool: pool.name }) }, pool.name);
  const number = (title, field) => ({ title, class: "number", cell: (pool) => count(pool[field]) });
  const columns = [
    { title: "Pool", class: "first", cell: name },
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
