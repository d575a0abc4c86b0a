"""Which messages an action means, who the user is for a message, and where the keys act: each as a table of cases."""

import json
from typing import Any

from tests.integration.serving import ANNA
from tests.integration.webmail.folder_case import TEAM, FolderTests
from tests.integration.webmail.sample_mail import make_invitation, make_message
from tests.integration.webmail.webmail_user import WebmailUser, write_import
from tests.support.long import long_test

ALIAS, BOB, CY, DI = "fan@example.org", "bob@example.net", "cy@example.net", "di@example.net"

TALK = {"Archive": "old", "INBOX": "question", "Sent": "answer", "Drafts": "draft"}
"""The messages of one conversation by their folders, oldest first. All but the archived one have the word `slate`."""
ALL = "answer draft old question"
MEANT = [
    # the folder or the search, the action, and the messages that change
    ("inbox", "archive", "question"),
    ("inbox", "junk", "question"),
    ("inbox", "delete", "question"),
    ("inbox", "move", "question"),
    ("inbox", "star", "question"),
    ("inbox", "unstar", ALL),
    ("inbox", "mark-read", ALL),
    ("inbox", "mark-unread", "question"),
    ("inbox", "label", ALL),
    ("sent", "archive", "answer"),
    ("sent", "delete", "answer"),
    ("sent", "star", "question"),
    ("sent", "mark-unread", "answer"),
    ("drafts", "star", "question"),
    ("archive", "star", "old"),
    ("slate", "archive", "question"),
    ("slate", "junk", "old question"),
    ("slate", "move", "old question"),
    ("slate", "delete", ALL),
    ("slate", "star", "question"),
    ("slate", "unstar", ALL),
    ("slate", "mark-unread", "question"),
    ("answer", "delete", "answer old question"),
    ("inbox", "destroy", "question"),
]
_ACT = """(async (place, name, isLarge) => {
  const [{ state }, { go }, { call }, { findRole }, { findAction }, live, changes, moving, performing] =
    await Promise.all([%s]);
  const read = async () => {
    const [{ ids }] = await call(["Email/query", {}]);
    return (await call(["Email/get", { ids, properties: ["preview", "mailboxIds", "keywords"] }]))[0].list;
  };
  const describe = (email) =>
    email && JSON.stringify([email.mailboxIds, email.keywords].map((it) => Object.keys(it).sort()));
  window.original ??= await read();
  const extra = { unstar: { $seen: true, $flagged: true }, "mark-read": {} }[name] ?? { $seen: true };
  const reset = ({ $draft }) => ({ ...($draft && { $draft }), ...extra });
  const before = original.map((email) => ({ ...email, keywords: reset(email.keywords) }));
  const update = Object.fromEntries(before.map(({ id, mailboxIds, keywords }) => [id, { mailboxIds, keywords }]));
  await call(["Email/set", { update }]);
  const mailbox = findRole(place)?.id ?? "";
  go(mailbox ? { page: "mail", mailbox, query: "" } : { page: "search", mailbox, query: place });
  await until(async () => {
    await live.synchronize();
    const isKnown = (one) => describe(state.emails.get(one.id)) === describe(one);
    return state.emails.has(state.list?.rows[0]) && before.every(isKnown);
  });
  state.selected = new Set([state.list.rows[0]]);
  // The page changes a selection part by part if it does not know all its Emails.
  if (isLarge) state.selected.add("M999999999999");
  if (name === "move") await moving.moveChoice(performing.takeChoice(), findRole("junk"));
  else {
    const running = findAction(name === "unstar" ? "star" : name).run();
    if (name === "label") {
      await until(() => document.querySelector(".label-chooser input"));
      document.execCommand("insertText", false, "roof");
      document.querySelector(".label-chooser").requestSubmit();
    } else if (name === "destroy") {
      await until(() => document.querySelector("dialog .primary"));
      document.querySelector("dialog .primary").click();
    }
    await running;
  }
  await until(async () => !state.job && (await read()).map(describe).join() !== before.map(describe).join());
  await changes.waitForChanges();
  const after = new Map((await read()).map((email) => [email.id, email]));
  state.selected.clear();
  const changed = before.filter((one) => describe(one) !== describe(after.get(one.id)));
  return changed.map((one) => one.preview.split(" ")[0]).sort();
})"""
_ACT_MODULES = (
    *("store.js", "routes.js", "jmap/connection.js", "mail/mailboxes.js", "actions/actions.js", "mail/live.js"),
    *("mail/changes.js", "actions/moving.js", "actions/performing.js"),
)

SENDERS = {
    # the folder and the header fields: who I am, and the recipients of "Reply to all"
    ("INBOX", f"From: {BOB}|To: {ANNA}"): (ANNA, [BOB]),
    ("INBOX", f"From: {BOB}|To: {CY}|Cc: {ALIAS}"): (ALIAS, [BOB, CY]),
    ("INBOX", f"Delivered-To: {ALIAS}|From: {BOB}|To: {CY}"): (ALIAS, [BOB, CY]),
    ("INBOX", f"Delivered-To: {ALIAS}|From: {BOB}|To: {ANNA}"): (ANNA, [BOB]),
    ("INBOX", f"Delivered-To: {CY}|Delivered-To: {ALIAS}|From: {BOB}|To: {CY}"): (ANNA, [BOB, CY]),
    ("INBOX", f"From: {BOB}|To: {CY}|Cc: {ALIAS}|Cc: {DI}|Cc: {CY}|Reply-To: <>"): (ALIAS, [BOB, CY, DI]),
    ("INBOX", f"From: {ANNA}|To: {ANNA}|Reply-To: {CY}"): (ANNA, [CY]),
    ("INBOX", f"From: {BOB}|To: {TEAM}"): (ANNA, [BOB, TEAM]),
    ("Sent", f"From: {ALIAS}|To: {BOB}|Cc: {ANNA}|Reply-To: {CY}"): (ALIAS, [BOB]),
    ("Sent", f"From: {ALIAS}|Bcc: {BOB}"): (ALIAS, [f"bcc {BOB}"]),
    ("Sent", f"From: {BOB}|To: {ALIAS}|Reply-To: {CY}"): (ALIAS, [CY]),
    ("Sent", f"From: {TEAM}|To: {BOB}|Cc: {ANNA}"): (TEAM, [BOB]),
    ("Archive", f"From: {ALIAS}|To: {BOB}"): (ALIAS, [BOB]),
    ("Sales", f"From: {BOB}|To: {ANNA}|Cc: {TEAM}"): (TEAM, [BOB]),
    ("Sales", f"From: {BOB}|To: {CY}"): (TEAM, [BOB, CY]),
}
_ANSWER = """(async (subject, isShared) => {
  const [{ state }, { go }, jmap, { findAction }, { findIdentity }] = await Promise.all([%s]);
  const accountId = jmap.listAccounts().find(({ id }) => (id !== jmap.accountId()) === isShared).id;
  const [{ ids }] = await jmap.call(["Email/query", { accountId, filter: { subject } }]);
  const [{ list }] = await jmap.call(["Email/get", { ids, properties: ["threadId", "mailboxIds"] }]);
  const [{ id, threadId, mailboxIds }] = list;
  go({ page: "mail", mailbox: Object.keys(mailboxIds)[0], thread: threadId });
  const find = (selector) => document.querySelector(`[data-email="${id}"] ${selector}`);
  await until(() => find(".answers button"));
  const [senders, recipients] = [{}, []];
  const take = async (name) => {
    await until(() => state.draft);
    senders[name] = findIdentity(state.draft.identityId).email;
    const { to, cc, bcc } = state.draft;
    const addresses = [...[...to, ...cc].map((it) => it.email), ...bcc.map((it) => `bcc ${it.email}`)];
    if (name === "reply-all") recipients.push(...addresses);
    state.draft = null;
  };
  for (const name of ["reply", "reply-all", "forward", "forward-attached"]) {
    await findAction(name).run(state.emails.get(id));
    await take(name);
  }
  find(".unsubscribe").click();
  await take("unsubscribe");
  const ask = window.fetch;
  window.fetch = (url, options) => {
    const sending = /(MDN.send|EmailSubmission.set).*?"identityId":"(.*?)"/;
    const [, method, identityId] = sending.exec(options?.body ?? "") ?? [];
    if (method) senders[method] = findIdentity(identityId).email;
    return ask(url, options);
  };
  for (const [method, button] of [["MDN/send", ".receipt button"], ["EmailSubmission/set", ".answers button"]]) {
    if (find(button)) find(button).click(), await until(() => senders[method]);
  }
  window.fetch = ask;
  return [senders, recipients];
})"""
_ANSWER_MODULES = ("store.js", "routes.js", "jmap/connection.js", "actions/actions.js", "mail/identities.js")
_ASKING = f"List-Unsubscribe: <mailto:leave@example.net>|Disposition-Notification-To: {BOB}"

_UNTIL = """async (test) => {
  for (const end = Date.now() + 30_000; !(await test()); await new Promise((done) => setTimeout(done, 20))) {
    if (Date.now() > end) throw new Error(`${test} is not true of: ${document.body.innerText}`);
  }
}"""
FOCUSED = "document.activeElement.closest('.row')?.querySelector('.subject').innerText"


def run_script(user: WebmailUser, script: str, modules: tuple[str, ...], *arguments: object) -> Any:
    """Call a function that needs modules of the page, and `until`."""
    function = script % ", ".join(map(write_import, modules))
    return user.browser.run(f"((until) => {function})({_UNTIL})(...{json.dumps(arguments)})")


def make_case(subject: str, fields: str, attendee: str = "eva@example.net") -> bytes:
    """Return an invitation that also asks for a receipt, and offers to unsubscribe."""
    invitation = make_invitation(subject, f"DTSTART:20300107T090000Z\r\nATTENDEE:mailto:{attendee}\r\n")
    head = f"{fields}|{_ASKING}|Message-ID: <{subject}@example.net>|".replace("|", "\r\n")
    return head.encode() + invitation[invitation.index(b"Subject") :]


@long_test
class MeaningTests(FolderTests):
    """Anna has an alias, and writes for a team."""

    async def test_each_action_changes_the_messages_that_it_means_also_in_a_large_selection(self) -> None:
        def visit(user: WebmailUser) -> None:
            with self.connect() as client:
                for day, (folder, word) in enumerate(TALK.items(), 1):
                    more = f"Message-ID: <{word}@example.net>\r\nReferences: <old@example.net>\r\n"
                    message = make_message("Roof", f"{word} {'tiles' if word == 'old' else 'slate'}", more=more)
                    client.append(folder, "(\\Draft)" * (word == "draft"), f'"0{day}-Jan-2024 10:00:00 +0000"', message)
            user.sign_in()
            for place, action, meant in MEANT:
                for is_large in (False,) if action == "destroy" else (False, True):
                    changed = run_script(user, _ACT, _ACT_MODULES, place, action, is_large)
                    self.assertEqual(" ".join(changed), meant, (place, action, is_large))

        await self.visit(visit)

    async def test_each_answer_comes_from_the_identity_that_the_message_was_for(self) -> None:
        def visit(user: WebmailUser) -> None:
            for number, (folder, fields) in enumerate(SENDERS):
                self.append(folder, make_case(f"case{number}x", fields), address=TEAM if folder == "Sales" else ANNA)
            self.append("INBOX", make_case("invited", f"From: {BOB}|To: {ANNA}", ALIAS))
            user.sign_in()
            actions: set[str] = set()
            for number, (case, (sender, recipients)) in enumerate(SENDERS.items()):
                senders, found = run_script(user, _ANSWER, _ANSWER_MODULES, f"case{number}x", case[0] == "Sales")
                self.assertEqual((senders, found), (dict.fromkeys(senders, sender), recipients), case)
                actions |= senders.keys()
            self.assertEqual(len(actions), 7, actions)
            senders, _ = run_script(user, _ANSWER, _ANSWER_MODULES, "invited", False)
            self.assertEqual((senders["reply"], senders["EmailSubmission/set"]), (ANNA, ALIAS))

        await self.create_team()
        anna = (await self.store.accounts.read_account(ANNA)).id
        await self.store.accounts.add_alias(anna, ALIAS)
        team = (await self.store.accounts.read_account(TEAM)).id
        await self.store.accounts.set_forward(team, None)
        await self.store.sending_rights.grant_right(team, ANNA, as_member=True)
        await self.visit(visit)

    async def test_keys_act_on_the_ticked_or_focused_or_open_row_and_the_list_keeps_its_place(self) -> None:
        def press(user: WebmailUser, *keys: str) -> None:
            for key in keys:
                user.browser.press(key)
                user.browser.run("new Promise((done) => requestAnimationFrame(() => setTimeout(done)))")

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", *map(make_message, "HGFEDCBA"))
            user.sign_in()
            user.open_message("A")
            user.browser.run("document.querySelector('.row a').focus()")
            press(user, "ArrowDown", "ArrowDown", "#")
            user.wait_for_subjects(*"ABDEFGH")
            user.wait(f"{FOCUSED} === 'D'")
            press(user, "x", "ArrowDown", "x", "r")
            user.wait("document.querySelector('.composer h2')?.innerText === 'Re: A'")
            user.click("Close and keep the draft")
            user.browser.run("[...document.querySelectorAll('.row a')][3].focus()")
            press(user, "e")
            user.wait_for_subjects(*"ABFGH")
            user.wait(f"{FOCUSED} === 'F'")
            press(user, "j")
            user.wait("document.querySelector('.reader .subject').innerText === 'G'")
            press(user, "e")
            user.wait_for_subjects(*"ABFH")
            press(user, "u", "s")
            self.wait_for_count("INBOX", 1, "FLAGGED SUBJECT H")

        await self.visit(visit)

    async def test_keys_keep_to_the_open_conversation_after_a_right_click_or_a_tick_on_another_row(self) -> None:
        def find_place(user: WebmailUser, control: str) -> dict[str, float]:
            box = user.browser.run(
                f"document.querySelector('.row:last-child {control}').getBoundingClientRect().toJSON()"
            )
            return {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", *map(make_message, "DCBA"))
            user.sign_in()
            user.open_message("A")
            for kind in ("mousePressed", "mouseReleased"):
                place = find_place(user, "a")
                user.browser.ask("Input.dispatchMouseEvent", type=kind, button="right", clickCount=1, **place)
            user.browser.press("#")
            user.wait_for_subjects(*"BCD")
            user.open_message("B")
            for ticked in (1, 0):
                user.browser.click(**find_place(user, "input"))
                user.wait(f"document.querySelectorAll('.row input:checked').length === {ticked}")
            # The user comes back from another window.
            user.browser.run("document.activeElement.dispatchEvent(new FocusEvent('focusin', { bubbles: true }))")
            user.browser.press("#")
            user.wait_for_subjects(*"CD")

        await self.visit(visit)

    async def test_mail_and_searches_stay_in_their_account(self) -> None:
        def move(user: WebmailUser, text: str) -> None:
            user.browser.press("v")
            user.wait("document.activeElement.matches('.chooser input')")
            user.browser.write(text)
            user.browser.press("Enter")

        def visit(user: WebmailUser) -> None:
            self.append("INBOX", make_message("Bill"), make_message("Private order"))
            self.append("Sales", make_message("Order"), address=TEAM)
            with self.connect(TEAM) as client:
                client.setacl("Sales", ANNA, "lrswite")
            user.sign_in()
            user.open_message("Bill")
            move(user, "Sales")
            user.wait_for_text("New folder: Sales")
            user.browser.run("document.querySelector('dialog').dispatchEvent(new Event('cancel'))")
            user.wait("!document.querySelector('dialog')")
            move(user, "team sales")
            self.wait_for_count("Sales", 2, address=TEAM)
            self.open_folder(user, "Sales")
            self.search(user, "bill")
            user.wait_for_subjects("Bill")
            self.type_into(user, "#search", "order")
            user.wait_for_subjects("Order")
            self.type_into(user, "#search", "in:anywhere order")
            user.wait_for_subjects("Private order")
            self.open_folder(user, "Sales")
            self.search(user, "order")
            user.wait_for_subjects("Order")
            self.search(user, " in:anywhere")
            user.wait_for_subjects("Private order")
            self.open_folder(user, "Sales")
            self.search(user, "in")
            self.assertEqual(user.browser.run("document.querySelector('#search').value"), "in")

        await self.create_team()
        await self.visit(visit)
