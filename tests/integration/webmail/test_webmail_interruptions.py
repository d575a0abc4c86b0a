"""What the webmail's actions and their undoing do if another client interferes, or an answer is lost."""

from typing import Any

from tests.integration.webmail.webmail_user import WebmailTests, WebmailUser, write_import
from tests.support.long import long_test

MODULES = [
    "store.js",
    "jmap/connection.js",
    "mail/bulk.js",
    "mail/emails.js",
    "mail/mailboxes.js",
    "mail/operations.js",
    "actions/performing.js",
    "actions/moving.js",
    "contacts/address-book.js",
    "contacts/importing.js",
    "contacts/import-dialog.js",
]
CASES: dict[str, tuple[str, Any]] = {
    "deleting for good spares what another client has moved or copied since the page read it": (
        """const emails = await fill(a, 3);
        await place(emails[0], b);
        await place(emails[1], a, b);
        return [await outcome(page.destroying(a)(emails, [])), await count(a, b)];""",
        ["notFound", [0, 2]],
    ),
    "a small deletion tells of a message that was moved during the question, and can be undone": (
        """const emails = await fill(a, 2);
        const deleting = page.destroyChoice({ source: a, emails, threadIds: [], count: 2, areMessages: true });
        await place(emails[0], b);
        while (!document.querySelector("dialog[open] .primary")) await new Promise((go) => setTimeout(go, 10));
        document.querySelector("dialog .primary").click();
        await deleting;
        return [page.state.notice.text, page.state.notice.label, await count(a, b)];""",
        ["Some messages were no longer there.", "Undo", [0, 1]],
    ),
    "emptying a folder keeps what is moved there later": (
        """const rows = (await fill(a, 2)).map(({ id }) => id);
        await place((await fill(b, 1))[0], a);
        return [await perform(page.destroying(a), rows), await count(a), await undo(), await count(a)];""",
        ["2 done.", [1], "Undone.", [3]],
    ),
    "a deletion is undone after another client has renamed the folder": (
        """await fill(a, 2);
        await perform(page.destroying(a));
        await page.changeObjects(["Mailbox/set", { update: { [a.id]: { name: `${a.name} renamed` } } }]);
        return [await undo(), await count(a)];""",
        ["Undone.", [2]],
    ),
    "undoing a deletion tells of messages that it does not find": (
        """await fill(a, 2);
        await perform(page.destroying(a));
        const methodResponses = [["DeletedEmail/query", { ids: [] }, "0"], ["DeletedEmail/restore", {}, "1"]];
        intercept("DeletedEmail/query", () => Response.json({ methodResponses }));
        return [await undo(), await count(a)];""",
        ["Not everything was undone. Some messages were no longer there.", [0]],
    ),
    "undoing a move leaves a message where another client has put it since": (
        """const emails = await fill(a, 2);
        await perform(page.moving(a, b));
        await place(emails[0], c);
        return [await undo(), await count(a, b, c)];""",
        ["Not everything was undone. Some messages were no longer there.", [1, 0, 1]],
    ),
    "undoing a move out of a folder that is deleted since loses nothing": (
        """await fill(a, 2);
        await perform(page.moving(a, b));
        await page.changeObjects(["Mailbox/set", { destroy: [a.id] }]);
        return [(await undo()).startsWith("Not everything was undone."), await count(b)];""",
        [True, [2]],
    ),
    "a move and a deletion whose answers were lost can be undone": (
        """await fill(a, 2);
        const found = [];
        for (const operation of [page.moving(a, b), page.destroying(a)]) {
          loseAnswer("Email/set");
          await perform(operation);
          found.push(await count(a), await undo(), await count(a, b));
        }
        return found;""",
        [[0], "Undone.", [2, 0]] * 2,
    ),
    "undoing a small action goes on behind a refused step": (
        """const ran = [];
        await page.undoAll([async () => ran.push(0), () => Promise.reject(new page.MethodError("notFound"))]);
        return [ran, page.state.notice.text];""",
        [[0], "This is no longer there."],
    ),
    "undoing an import takes back the contacts, groups and members whose answer was lost": (
        """const addressBookIds = await page.findDefaultBook();
        const old = { kind: "group", name: { full: "Old" }, members: {}, addressBookIds };
        await page.changeCards({ create: { old } });
        const found = [];
        for (const lost of ["Ann", "New", "members/"]) {
          const job = new page.ContactImport(
            page.planImport([{ card: { name: { full: "Ann" } }, groups: ["Old", "New"], line: 1 }]));
          loseAnswer(lost);
          await outcome(job.run(() => {}));
          await job.undo();
          found.push([page.listPeople().length, page.listGroups().map((one) => Object.keys(one.members ?? {}))]);
        }
        return found;""",
        [[0, [[]]]] * 3,
    ),
    "undoing an import fails if the server keeps a contact, and can be repeated": (
        """const job = new page.ContactImport(page.planImport([{ card: { name: { full: "Bo" } }, groups: [] }]));
        await job.run(() => {});
        const refusal = ["ContactCard/set", { notDestroyed: { any: { type: "forbidden" } } }, "0"];
        intercept('"destroy"', () => Response.json({ methodResponses: [refusal] }));
        await page.undoImport(job);
        const { text, act } = page.state.notice;
        await act();
        return [text, page.state.notice.text, page.listPeople().length];""",
        ["Not everything was undone. You may not do this here.", "The import was undone.", 0],
    ),
}
"""What must be true: a script, and its result. Each script has the new folders `a`, `b` and `c`."""
SCRIPT = """Promise.all([%s]).then(async (modules) => {
  const page = Object.assign({}, ...modules);
  const create = async (type, objects) => {
    const [{ created }] = await page.changeObjects([`${type}/set`, { create: Object.fromEntries(
      objects.map((one, at) => [`k${at}`, one])) }]);
    return objects.map((one, at) => ({ ...one, id: created[`k${at}`].id }));
  };
  const [a, b, c] = await create("Mailbox", ["a", "b", "c"].map((name) => ({ name: `${name}%d` })));
  await page.loadMailboxes();
  const inside = (...folders) => ({ mailboxIds: Object.fromEntries(folders.map(({ id }) => [id, true])) });
  const fill = (folder, length) => create("Email", Array.from({ length }, (_, at) => (
    { ...inside(folder), keywords: {}, subject: `${folder.name} ${at}` })));
  const place = ({ id }, ...folders) => page.changeObjects(["Email/set", { update: { [id]: inside(...folders) } }]);
  const count = (...folders) => Promise.all(
    folders.map(async ({ id }) => (await page.findEmailIds({ inMailbox: id })).length));
  const outcome = (work) => work.then(() => "done", (error) => error.type);
  const perform = async (operation, rows) => {
    const choice = { source: a, filter: { inMailbox: a.id }, rows, areMessages: true };
    await page.performOnMany(choice, operation, { describe: (done) => `${done} done.` });
    return page.state.notice.text;
  };
  const undo = async () => {
    if (!page.state.notice.act) return "not offered";
    page.state.notice.act();
    while (!page.state.notice) await new Promise((go) => setTimeout(go, 10));
    return page.state.notice.text;
  };
  const intercept = (word, answer) => {
    const ask = window.fetch;
    window.fetch = async (url, options) => {
      if (!options?.body?.includes?.(word)) return ask(url, options);
      window.fetch = ask;
      return answer(() => ask(url, options));
    };
  };
  const loseAnswer = (word) => intercept(word, (send) => send().then(() => Promise.reject(new TypeError("lost"))));
  %s
})"""


@long_test
class InterruptedActionTests(WebmailTests):
    async def test_webmail_can_delete_mail_and_undo_the_deletion_despite_changes_by_other_clients(self) -> None:
        def visit(user: WebmailUser) -> None:
            user.sign_in()
            user.wait_for_text("No messages here.")
            for number, (statement, (script, expected)) in enumerate(CASES.items()):
                found = user.browser.run(SCRIPT % (", ".join(map(write_import, MODULES)), number, script))
                self.assertEqual(found, expected, statement)

        await self.visit(visit)
