// Polls console.json and shows it. The replica holds each request until it has a new document, once a second.

import { showCharts } from "./charts.js";
import { html, show, span, state } from "./dom.js";
import { clock } from "./format.js";
import { load, sleep, visible } from "./load.js";
import { membersTable } from "./members.js";
import { health, loginNotice, overview, warnings } from "./overview.js";
import { followSelectedPool, noteDisconnected } from "./pool.js";
import { poolsTable } from "./pools.js";
import { rolesTable } from "./roles.js";
import { dataVersion, hasTables, tableSizes } from "./tables.js";
import { timeline } from "./timeline.js";
import { catalogSize, hasVectorDatabase, workersTable } from "./workers.js";

const RETRY_MS = 2000;
// In case a proxy responds from its cache.
const PAUSE_MS = 250;

const ownName = (cluster) => cluster.members.find((member) => member.node_id === cluster.served_by).name;

function showCluster(cluster) {
  document.querySelector("main").hidden = false;
  document.body.classList.remove("stale");
  document.title = `${health(cluster).text} · Quorate`;
  show("offline");
  show("connection", state("good", "Live"), span("via", ` from replica ${ownName(cluster)}`));
  show("overview", overview(cluster));
  show("warnings", warnings(cluster), loginNotice(cluster));
  show("members", membersTable(cluster));
  showCharts(cluster);
  show("timeline", timeline(cluster));
  document.getElementById("tables-section").hidden = !hasTables(cluster);
  if (hasTables(cluster)) {
    show("data-version", dataVersion(cluster));
    show("tables", tableSizes(cluster));
  }
  show("pools", poolsTable(cluster));
  show("roles", rolesTable(cluster));
  noteDisconnected(cluster);
  document.getElementById("workers-section").hidden = !hasVectorDatabase(cluster);
  if (hasVectorDatabase(cluster)) {
    show("catalog", catalogSize(cluster));
    show("workers", workersTable(cluster));
  }
  show("cluster", cluster.cluster_id && `Cluster ${cluster.cluster_id}`);
}

// By node id. A replica that is cut off loses its peers' reports before this page loses the replica.
const knownConsoles = new Map();

function otherConsoles(cluster) {
  const others = cluster?.members.filter(({ node_id }) => node_id !== cluster.served_by && knownConsoles.get(node_id));
  if (!others?.length) return "one of them";
  return others.map(({ name, node_id }, index) => [index > 0 && " or ", html("a", { href: knownConsoles.get(node_id) }, name)]);
}

function showFailure(last, why) {
  const replica = last ? `replica ${ownName(last)}` : "the replica";
  document.body.classList.add("stale");
  document.title = "Disconnected · Quorate";
  show("connection", state("critical", "Disconnected"));
  show(
    "offline",
    html(
      "p",
      {},
      html("strong", {}, why ? `No data from ${replica}: ${why}. ` : `Cannot reach ${replica}, which serves this page. `),
      last && `You see the cluster as it was at ${clock(last.now_unix_ms)}. `,
      "The other replicas may be working: open the console of ",
      otherConsoles(last),
      ". This page keeps trying.",
    ),
  );
}

async function poll() {
  let last = null;
  let failures = 0;
  for (;;) {
    await visible();
    const { found: cluster, why } = await load("console.json");
    failures = cluster ? 0 : failures + 1;
    if (cluster) {
      last = cluster;
      for (const { node_id, report } of cluster.members) if (report) knownConsoles.set(node_id, report.console_url);
      showCluster(cluster);
    } else if (failures > 1) {
      // A single failure is normal: the replica closes every connection after a few minutes.
      showFailure(last, why);
    }
    await sleep(failures > 1 ? RETRY_MS : PAUSE_MS);
  }
}

followSelectedPool();
poll().catch((error) => {
  showFailure(null, `this page failed with "${error.message}"; reload it`);
  throw error;
});
