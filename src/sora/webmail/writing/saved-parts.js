// Lets a draft take its files from its saved version. Uploads expire, and a forwarded message can be deleted.

import { call } from "../jmap/connection.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {{blobId: string, name: string | null, cid: string | null, size: number, disposition: string | null,
 *   subParts?: SavedPart[] | null}} SavedPart
 */

/** The arguments of Email/get that return the parts of a saved version. */
export const GET_PARTS = {
  properties: ["bodyStructure"],
  bodyProperties: ["blobId", "name", "cid", "size", "disposition", "subParts"],
};

/** Return the files and pictures within a part, in their order. @param {SavedPart} part @returns {SavedPart[]} */
function listSavedFiles(part) {
  return part.subParts?.flatMap(listSavedFiles) ?? (part.disposition ? [part] : []);
}

/**
 * Point the attachments of a draft to the version that was just saved.
 * @param {Draft} draft
 * @param {{blobId: string, cid?: string}[]} written the attachments from which the server has built it
 * @param {SavedPart} structure
 */
export function adoptSavedParts(draft, written, structure) {
  // The server moves pictures beside the text, and otherwise keeps the order.
  const byKind = (/** @type {{cid?: string | null}} */ one, /** @type {typeof one} */ other) => +!one.cid - +!other.cid;
  const saved = listSavedFiles(structure).sort(byKind);
  if (saved.length !== written.length) return;
  const parts = new Map([...written].sort(byKind).map(({ blobId }, at) => [blobId, saved[at]]));
  for (const attachment of draft.attachments) {
    const part = parts.get(attachment.blobId ?? "");
    if (part) Object.assign(attachment, { blobId: part.blobId, size: part.size });
  }
}

/**
 * Look for lost attachments in versions that another tab has saved, or whose answer never arrived. Returns those not found.
 * @param {import("./draft.js").Attachment[]} lost
 * @param {string[]} ids those of the versions
 */
export async function recoverParts(lost, ids) {
  const [{ list }] = await call(["Email/get", { ids, ...GET_PARTS }]);
  const versions = /** @type {{bodyStructure: SavedPart}[]} */ (list).map((one) => listSavedFiles(one.bodyStructure));
  return lost.filter((attachment) => {
    const { name, size, cid = null } = attachment;
    const isSame = (/** @type {SavedPart} */ part) => part.name === name && part.size === size && part.cid === cid;
    const [found] = versions.map((parts) => parts.filter(isSame)).find((parts) => parts.length === 1) ?? [];
    if (found) attachment.blobId = found.blobId;
    return !found;
  });
}
