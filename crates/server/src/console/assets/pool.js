// One pool: its items, the history of one item, and its workers. The address says which, as in #pool=models&item=a.

import { html, note, show, span, state, table } from "./dom.js";
import { count, elapsed } from "./format.js";
import { load, sleep, visible } from "./load.js";

const PAUSE_MS = 1000;
// A search in a large pool takes the replica long, and is then repeated less often.
const PAUSE_FACTOR = 10;
const TYPING_MS = 200;
const STATES = {
  waiting: ["warning", "Waiting"],
  loading: ["muted", "Loading"],
  ready: ["good", "Ready"],
  stopping: ["muted", "Stopping"],
  set_aside: ["critical", "Set aside"],
};

export const addressOf = (selection) => `#${new URLSearchParams(Object.entries(selection).filter(([, value]) => value))}`;

const selected = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
const link = (change, text, attributes) => html("a", { href: addressOf({ ...selected(), ...change }), ...attributes }, text);
const itemState = (item) => state(...STATES[item.state]);
const age = ({ state_age_ms }) => (state_age_ms === null ? null : elapsed(state_age_ms));
const why = ({ reason, error }) => (reason || error ? [reason, error && span("address", `Last error: ${error}`)] : null);

// The sessions without a stream to the leader, from the cluster's document.
let disconnected = new Set();

export function noteDisconnected(cluster) {
  disconnected = new Set(cluster.disconnected_sessions);
}

function itemsTable({ items, next_token }) {
  const columns = [
    { title: "Item", class: "first", cell: (item) => link({ item: item.key }, item.key, { class: "name" }) },
    { title: "State", cell: itemState },
    { title: "For", class: "number", cell: age },
    { title: "Owner", class: "text", cell: (item) => item.owner || null },
    { title: "Reason", class: "wide text", cell: why },
  ];
  const pages = [selected().token && link({ token: "" }, "First page"), next_token && link({ token: next_token }, "Next page")];
  return [
    items.length > 0 ? html("div", { class: "scroll" }, table(columns, items)) : note("No item matches."),
    pages.some(Boolean) && note(span("chips", pages.filter(Boolean))),
  ];
}

function itemDetails(item) {
  if (!item) return note("The pool has no such item now.");
  const { age_ms, runs } = item.history;
  const facts = [
    { title: "Item", class: "first", cell: () => span("name", item.key) },
    { title: "State", cell: itemState },
    { title: "For", class: "number", cell: age },
    { title: "Owner", class: "text", cell: () => item.owner || null },
    { title: "Target", class: "text", cell: () => item.target || null },
    { title: "Failures", class: "number", cell: () => count(item.failures) },
    { title: "Crashes", class: "number", cell: () => count(item.crashes) },
    { title: "Reason", class: "wide text", cell: why },
  ];
  const past = [
    { title: "Earlier owner", class: "first", cell: (run) => run.worker },
    { title: "Ended", class: "number", cell: (run) => `${elapsed(run.ended_ms_ago)} ago` },
    { title: "Ready for", class: "number", cell: (run) => (run.ready_for_ms === null ? "never" : elapsed(run.ready_for_ms)) },
    { title: "Cause", class: "wide text", cell: (run) => run.cause },
  ];
  const coverage = `This replica's history covers the last ${elapsed(age_ms)}${runs.length ? "" : ", in which no run has ended"}. `;
  return [table(facts, [item]), runs.length > 0 && table(past, runs), note(coverage, link({ item: "" }, "Close"))];
}

function workerState({ session, draining, sick }) {
  if (disconnected.has(session)) return state("warning", "Disconnected");
  if (draining) return state("muted", "Draining");
  return sick ? state("warning", "Sick") : state("good", "Active");
}

function workersTable({ rows, total }) {
  if (total === 0) return note("The pool has no worker.");
  const labels = (worker) => Object.entries(worker.labels).map(([key, value]) => span("chip", `${key}=${value}`));
  const number = (title, field) => ({ title, class: "number", cell: (worker) => count(worker[field]) });
  const columns = [
    { title: "Worker", class: "first", cell: (worker) => [span("name", worker.name), span("address", worker.address)] },
    { title: "Status", cell: workerState },
    number("Items", "items"),
    number("Weight", "weight"),
    number("Capacity", "capacity"),
    { title: "Zone", class: "text", cell: (worker) => worker.zone || null },
    { title: "Labels", class: "text", cell: (worker) => (labels(worker).length ? span("chips", labels(worker)) : null) },
    { title: "Last error", class: "wide text", cell: (worker) => worker.error || null },
  ];
  return [
    html("div", { class: "scroll" }, table(columns, rows)),
    rows.length < total && note(`Showing ${count(rows.length)} of ${count(total)}, those with an error first.`),
  ];
}

function showPool(selection, { found, why }) {
  show("pool-name", `Pool ${selection.pool}`);
  document.getElementById("pool-item").hidden = !(found && selection.item);
  document.getElementById("pool-workers").hidden = !found;
  if (!found) return show("pool-items", note(found === null ? "There is no such pool." : `No data: ${why ?? "the replica does not respond"}.`));
  show("pool-item", selection.item && itemDetails(found.item));
  show("pool-items", itemsTable(found));
  show("pool-workers", workersTable(found.workers));
}

/** Shows the selected pool, until the selection changes. */
async function follow(changed) {
  const selection = selected();
  document.getElementById("pool-section").hidden = !selection.pool;
  while (selection.pool && !changed.aborted) {
    await visible();
    const began = performance.now();
    const result = await load(`pool.json?${new URLSearchParams(selection)}`);
    if (changed.aborted) return;
    showPool(selection, result);
    await sleep(Math.max(PAUSE_MS, PAUSE_FACTOR * (performance.now() - began)));
  }
}

export function followSelectedPool() {
  const [search, states] = ["pool-search", "pool-states"].map((id) => document.getElementById(id));
  let following = new AbortController();
  const restart = () => {
    following.abort();
    following = new AbortController();
    follow(following.signal);
  };
  const takeAddress = () => {
    ({ search: search.value = "", states: states.value = "" } = selected());
    restart();
    document.getElementById("pool-section").scrollIntoView();
  };
  const takeFilter = () => {
    history.replaceState(null, "", addressOf({ ...selected(), search: search.value, states: states.value, token: "" }));
    restart();
  };
  let typing;
  search.addEventListener("input", () => {
    clearTimeout(typing);
    typing = setTimeout(takeFilter, TYPING_MS);
  });
  states.addEventListener("change", takeFilter);
  addEventListener("hashchange", takeAddress);
  takeAddress();
}
