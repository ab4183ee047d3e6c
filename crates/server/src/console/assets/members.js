// The table of members.

import { html, span, state, table } from "./dom.js";
import { capitalized, count, elapsed, micros } from "./format.js";

const COLOURS = 7;

/** The class that gives a member its colour, here and in the graphs. */
export const colour = (cluster, member) => `series-${cluster.members.indexOf(member) % COLOURS}`;

function status({ contact, report, role }) {
  if (contact === "unreachable") return state("critical", "Unreachable");
  if (contact === "busy") return state("warning", "Too busy to report");
  if (report.not_ready_because === null) return state("good", "Ready");
  if (role === "stopped") return state("critical", "Stopped");
  return html("span", { title: report.not_ready_because }, role === "learner" ? state("muted", "Not voting") : state("warning", "Not ready"));
}

function links(cluster, member) {
  const chips = member.report?.links.map(({ node_id, linked, round_trip_us }) => {
    const peer = cluster.members.find((peer) => peer.node_id === node_id);
    const up = round_trip_us === null ? "up" : micros(round_trip_us);
    return span(linked ? "chip" : "chip critical", html("b", {}, peer?.name ?? `node ${node_id}`), " ", linked ? up : "down");
  });
  return chips?.length ? span("chips", chips) : null;
}

export function membersTable(cluster) {
  const name = (member) => [
    span(`name swatch ${colour(cluster, member)}`, member.name),
    span("address", member.client_address),
  ];
  const role = ({ role, node_id }) => role && span(node_id === cluster.leader ? "badge accent" : "badge", capitalized(role));
  const lag = ({ lag }) => (lag === null ? null : `${count(lag)} ${lag === 1 ? "entry" : "entries"}`);
  const version = ({ report }) => report?.version;
  return table(
    [
      { title: "Member", class: "first", cell: name },
      { title: "Role", cell: role },
      { title: "Status", cell: status },
      { title: "Lag", class: "number", cell: lag },
      { title: "Applied", class: "number", cell: ({ report }) => report && count(report.applied_index) },
      { title: "Links and round trips", class: "wide", cell: (member) => links(cluster, member) },
      { title: "Uptime", class: "number", cell: ({ report }) => report && elapsed(report.uptime_ms) },
      { title: "Version", class: "number", cell: version },
    ],
    cluster.members,
  );
}
