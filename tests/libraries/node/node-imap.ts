// Reads mail with node-imap, in the way of n8n's trigger; see ../expected.py.

import { once } from "node:events";
import { buffer } from "node:stream/consumers";
import { promisify } from "node:util";
import Imap from "imap";

type Structure = [{ type: string; subtype?: string }, ...Structure[]];

function listTypes([part, ...children]: Structure): string[] {
  return part.subtype ? [`${part.type}/${part.subtype}`] : children.flatMap(listTypes);
}

async function describeMessage(message: Imap.ImapMessage): Promise<string> {
  const sections = new Map<string, Promise<Buffer>>();
  message.on("body", (stream, { which }) => sections.set(which, buffer(stream)));
  const [[{ uid, struct }]] = await Promise.all([once(message, "attributes"), once(message, "end")]);
  return ["message", uid, (await sections.get("TEXT"))?.length, ...listTypes(struct)].join(" ");
}

async function readMail([port, user, password]: string[]) {
  const imap = new Imap({ host: "127.0.0.1", port: Number(port), user, password });
  const search = promisify(imap.search.bind(imap));
  imap.connect();
  await once(imap, "ready");
  await promisify<string, Imap.Box>(imap.openBox.bind(imap))("INBOX");
  const lines: Promise<string>[] = [];
  const fetch = imap.fetch(await search(["UNSEEN"]), { bodies: ["TEXT", "HEADER"], struct: true, markSeen: true });
  fetch.on("message", (message) => lines.push(describeMessage(message)));
  await once(fetch, "end");
  for (const line of lines) console.log(await line);
  const found = await search([["SUBJECT", "Bestätigung"]]);
  console.log(`found ${found.join(" ")}`);
  await promisify(imap.addFlags.bind(imap))(found, "\\Flagged");
  await promisify(imap.move.bind(imap))(found, "Archive");
  imap.end();
}

readMail(process.argv.slice(2));
