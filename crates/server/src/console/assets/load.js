// Fetches the replica's documents.

const TIMEOUT_MS = 5000;

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns `{ found }`, or `{ why }` if the replica has refused, or `{}` if it has not responded. */
export async function load(path) {
  try {
    const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (response.ok) return { found: await response.json() };
    const isOurs = response.headers.get("content-type")?.startsWith("text/plain");
    return { why: isOurs ? (await response.text()).trim().slice(0, 200) : `HTTP status ${response.status}` };
  } catch {
    return {};
  }
}

// A tab in the background costs the cluster nothing.
export async function visible() {
  while (document.hidden) {
    await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
  }
}
