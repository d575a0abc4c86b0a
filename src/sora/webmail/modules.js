// Loads the modules that the page does not need for its start.

const PATIENCE = 60_000; // milliseconds

/** @type {Set<string>} */
const fetched = new Set();

/**
 * Import a module by its path within the webmail. Without a connection that fails, and a later call tries again.
 * @param {string} path
 * @returns {Promise<any>}
 */
export async function loadModule(path) {
  const { href } = new URL(path, import.meta.url);
  // Older browsers never repeat an import that has failed. So the file is first brought into the browser's cache.
  if (!fetched.has(href)) {
    const answer = await fetch(href, { signal: AbortSignal.timeout(PATIENCE) });
    if (!answer.ok) throw new TypeError(`cannot load ${href}`);
    await answer.blob();
    fetched.add(href);
  }
  return import(href);
}
