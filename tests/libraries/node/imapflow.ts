// Reads mail with ImapFlow, which always peeks; see ../expected.py.

import { ImapFlow, type MessageStructureObject } from "imapflow";

function listTypes(part: MessageStructureObject): string[] {
  return part.type.startsWith("multipart/") ? part.childNodes!.flatMap(listTypes) : [part.type];
}

async function readMail([port, user, pass]: string[]) {
  const server = { host: "127.0.0.1", port: Number(port), secure: false, doSTARTTLS: false };
  const imap = new ImapFlow({ ...server, auth: { user, pass }, logger: false });
  await imap.connect();
  await imap.mailboxOpen("INBOX");
  const items = { envelope: true, bodyStructure: true, bodyParts: ["text"], headers: true };
  for await (const { uid, bodyParts, bodyStructure } of imap.fetch({ seen: false }, items)) {
    console.log(["message", uid, bodyParts?.get("text")?.length, ...listTypes(bodyStructure!)].join(" "));
  }
  await imap.messageFlagsAdd("1:*", ["\\Seen"]);
  const found = (await imap.search({ subject: "Bestätigung" }, { uid: true })) || [];
  console.log(`found ${found.join(" ")}`);
  await imap.messageFlagsAdd(found, ["\\Flagged"], { uid: true });
  await imap.messageMove(found, "Archive", { uid: true });
  await imap.logout();
}

readMail(process.argv.slice(2));
