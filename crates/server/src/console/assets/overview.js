// The tiles and the warnings at the top of the page.

import { html, prose, span, svg } from "./dom.js";
import { bytes, capitalized, count, elapsed, plural } from "./format.js";

export function health(cluster) {
  const has = (severity) => cluster.warnings.some((warning) => warning.severity === severity);
  if (cluster.voters === 0) return { tone: "warning", text: "Forming" };
  if (cluster.leader === null) return { tone: "critical", text: "No leader" };
  if (has("critical")) return { tone: "critical", text: "Critical" };
  if (cluster.working_voters < cluster.voters) return { tone: "warning", text: "Degraded" };
  return has("warning") ? { tone: "warning", text: "Needs attention" } : { tone: "good", text: "Healthy" };
}

function tile(id, title, value, ...details) {
  return html(
    "div",
    { id, class: "card tile" },
    html("h3", {}, title),
    html("p", { class: "value" }, value ?? span("muted", "–")),
    html("p", { class: "detail" }, details),
  );
}

function healthTile(cluster) {
  const { tone, text } = health(cluster);
  const spare = cluster.working_voters - cluster.majority;
  let margin = `tolerates ${plural(spare, "failure")}`;
  if (spare <= 0) margin = spare === 0 ? "none to spare" : `${cluster.majority} needed`;
  const detail = `${cluster.working_voters} of ${plural(cluster.voters, "voter")} up · ${margin}`;
  return tile("health", "Cluster", span(`state ${tone}`, text), cluster.voters ? detail : "Waiting for other replicas");
}

function leaderTile(cluster) {
  const leader = cluster.members.find((member) => member.node_id === cluster.leader);
  const change = leader && cluster.leader_changes.find((change) => change.term === cluster.term);
  const since = change && ` · for ${elapsed(cluster.now_unix_ms - change.at_unix_ms)}`;
  return tile("leader", "Leader", leader?.name ?? "None", `Term ${count(cluster.term)}`, since);
}

// Replicas can have different quotas, and the fullest one rejects puts first.
function quotaTile(cluster) {
  const share = (report) => report.kv_bytes / Math.max(report.kv_quota_bytes, 1);
  const reports = cluster.members.map((member) => member.report).filter(Boolean);
  const fullest = reports.reduce((a, b) => (share(b) > share(a) ? b : a));
  const percent = Math.floor(share(fullest) * 100);
  const tone = percent >= 100 ? "critical" : percent >= 80 ? "warning" : "accent";
  const meter = svg(
    "svg",
    { class: "meter", "aria-hidden": "true" },
    svg("rect", { class: tone, width: `${Math.min(share(fullest) * 100, 100)}%`, height: "100%" }),
  );
  const detail = `${bytes(fullest.kv_bytes)} of ${bytes(fullest.kv_quota_bytes)}`;
  return tile("quota", "Quota", [`${percent}%`, meter], detail);
}

/** A tile that counts what does not run. */
function shortfallTile(id, title, missing, total) {
  return tile(id, title, missing > 0 ? span("state warning", count(missing)) : "0", `Of ${total}`);
}

export function overview(cluster) {
  const { data, pools, roles } = cluster;
  return [
    healthTile(cluster),
    leaderTile(cluster),
    pools && shortfallTile("waiting", "Waiting items", pools.waiting, plural(pools.items, "item")),
    roles && shortfallTile("vacant", "Vacant roles", roles.vacant, plural(roles.total, "role")),
    quotaTile(cluster),
    tile("keys", "Keys", data && count(data.keys), data && `${plural(data.leases, "lease")} · revision ${count(data.revision)}`),
  ];
}

export function loginNotice(cluster) {
  if (!cluster.names_hidden || !cluster.has_login) return null;
  // That is so with HTTPS and on localhost. The replica checks the connection too.
  const way = isSecureContext
    ? [html("a", { href: "login" }, "Log in"), " as "]
    : prose(
        "The password must not travel in the clear, so first forward this port, with `ssh -L 9091:localhost:9091 HOST` or " +
          "`kubectl port-forward POD 9091`. Then open the console at `localhost:9091`, and log in as ",
      );
  const advice = html("p", {}, way, prose("`quorate-viewer`, with the password that `quorate secret password viewer` prints."));
  return html("li", { id: "login", class: "notice" }, span("severity", "Notice"), html("div", {}, html("strong", {}, "Names, items and errors are hidden"), advice));
}

export function warnings(cluster) {
  return cluster.warnings.map(({ severity, problem, action }) =>
    html(
      "li",
      { class: severity },
      span("severity", capitalized(severity)),
      html("div", {}, html("strong", {}, problem), action !== "" && html("p", {}, prose(action))),
    ),
  );
}
