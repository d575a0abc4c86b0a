"""JMAP: sending messages, filing them in the same step, and cancelling submissions."""

import json
from datetime import UTC, datetime
from typing import Any

import attrs

from sora.config.outgoing import SubmissionSection
from sora.core.errors import OverQuota
from sora.servers.jmap.submission import identities
from sora.storage.interfaces.accounts import AccountStatus
from tests.unit.servers.jmap.submission.sending_case import HIDDEN, TO, SendingTestCase
from tests.unit.servers.user_api.user_api_case import ANN, BOB


class SendingTests(SendingTestCase):
    """A draft goes to its recipients and into Sent."""

    def test_jmap_offers_an_identity_and_sends_from_it_for_as_long_as_the_right_lasts(self) -> None:
        rights, state = self.store.sending_rights, self.method("Identity/get")["state"]
        self.successResultOf(rights.grant_right(self.ids[BOB], ANN, as_member=False))
        own, granted = self.method("Identity/get", properties=["email", "mayDelete", "ownerAccountId"])["list"]
        self.assertEqual((granted["email"], granted["mayDelete"], own["ownerAccountId"]), (BOB, False, None))
        self.assertEqual(granted["ownerAccountId"], f"A{self.ids[BOB]}")
        self.assertNotIn("ownerAccountId", self.method("Identity/get")["list"][1])
        self.assertEqual(self.method("Identity/changes", sinceState=state)["created"], [granted["id"]])
        draft = self.make_draft(**{"from": [{"email": BOB}]})
        self.successResultOf(self.store.accounts.set_status(self.ids[BOB], AccountStatus.SUSPENDED))
        self.assertEqual(self.refused(draft, x_identityId=granted["id"])["type"], "forbiddenFrom")
        self.successResultOf(self.store.accounts.set_status(self.ids[BOB], AccountStatus.ACTIVE))
        self.submit(draft, x_identityId=granted["id"])
        self.assertEqual({one.sender for one in self.queue()}, {BOB})
        self.successResultOf(rights.revoke_right(self.ids[BOB], ANN))
        self.assertEqual([one["email"] for one in self.method("Identity/get")["list"]], [ANN])
        self.assertEqual(self.submit(draft)[0]["notCreated"]["k"]["type"], "forbiddenFrom")

    def test_jmap_submission_keeps_bcc_only_in_the_senders_copy(self) -> None:
        draft = self.make_draft()
        answer, _ = self.submit(draft)
        made = answer["created"]["k"]
        self.assertEqual(made["envelope"]["mailFrom"], {"email": ANN, "parameters": None})
        self.assertEqual((made["undoStatus"], made["threadId"]), ("pending", self.email(draft, "threadId")["threadId"]))
        sent = self.queue()
        self.assertEqual([(one.sender, one.recipient) for one in sent], [(ANN, TO), (ANN, HIDDEN)])
        for one in sent:
            self.assertNotIn(b"hidden", self.read(one))
            self.assertIn(b"\r\nSubject: Hi\r\n", b"\r\n" + self.read(one))
            self.assertTrue(self.read(one).endswith(b"\r\n\r\nHello"), self.read(one))
        self.assertEqual(self.email(draft, "bcc")["bcc"][0]["email"], HIDDEN)

    def test_jmap_submission_sends_and_moves_the_email_in_one_transaction(self) -> None:
        draft, drafts, sent = self.make_draft(), self.mailbox("drafts"), self.mailbox("sent")
        before = self.method("Email/get", ids=[])["state"]
        seen: list[Any] = []
        submit = self.store.submissions.submit

        def watch(submission: Any, **arguments: Any) -> Any:
            seen.append(submission.filing)
            return submit(submission, **arguments)

        self.patch(self.store.submissions, "submit", watch)
        patch = {
            f"mailboxIds/{drafts}": None,
            f"mailboxIds/{sent}": True,
            "keywords/$draft": None,
            "keywords/$seen": True,
        }
        _, filed = self.submit(draft, onSuccessUpdateEmail={"#k": patch})
        self.assertEqual((filed["updated"], filed["oldState"]), ({draft: None}, before))
        self.assertEqual(filed["newState"], self.method("Email/get", ids=[])["state"])
        self.assertEqual(
            self.email(draft, "mailboxIds", "keywords"),
            {"id": draft, "mailboxIds": {sent: True}, "keywords": {"$seen": True}},
        )
        self.assertEqual((len(seen[0].flags), len(seen[0].moves)), (2, 1))

    def test_jmap_submission_is_sent_even_if_its_onsuccessupdateemail_patch_is_invalid(self) -> None:
        draft = self.make_draft()
        _, filed = self.submit(draft, onSuccessUpdateEmail={"#k": {"mailboxIds/F999": True}})
        self.assertEqual(filed["notUpdated"][draft]["type"], "invalidProperties")
        self.assertEqual(len(self.queue()), 2)

    def test_email_is_sent_even_if_its_sent_copy_exceeds_the_quota(self) -> None:
        draft, submit = self.make_draft(), self.store.submissions.submit

        def refuse(submission: Any, **arguments: Any) -> Any:
            if submission.filing.copies:
                raise OverQuota("full")
            return submit(submission, **arguments)

        self.patch(self.store.submissions, "submit", refuse)
        _, filed = self.submit(draft, onSuccessUpdateEmail={"#k": {f"mailboxIds/{self.mailbox('sent')}": True}})
        self.assertEqual((filed["updated"], len(self.queue())), ({draft: None}, 2))

    def test_jmap_submission_can_destroy_the_sent_email(self) -> None:
        draft = self.make_draft()
        _, filed = self.submit(draft, onSuccessDestroyEmail=["#k"])
        self.assertEqual(filed["destroyed"], [draft])
        self.assertEqual(self.method("Email/get", ids=[draft])["notFound"], [draft])
        self.assertTrue(self.read(self.queue()[0]).endswith(b"Hello"))

    def test_refused_jmap_submission_does_not_destroy_the_email(self) -> None:
        draft = self.make_draft()
        answer, filed = self.submit(draft, x_identityId="I999", onSuccessDestroyEmail=["#k"])
        self.assertEqual(answer["notCreated"]["k"]["properties"], ["identityId"])
        self.assertIsNone(filed)
        self.email(draft)

    def test_draft_created_in_the_same_request_can_be_sent_by_creation_id(self) -> None:
        value = {"mailboxIds": {self.mailbox("drafts"): True}, "from": [{"email": ANN}], "to": [{"email": TO}]}
        submission = {"emailId": "#d", "identityId": self.identity}
        [_, [name, answer, _]] = self.post(
            ["Email/set", {"accountId": self.account_id, "create": {"d": value}}, "0"],
            ["EmailSubmission/set", {"accountId": self.account_id, "create": {"s": submission}}, "1"],
        )["methodResponses"]
        self.assertEqual((name, answer["notCreated"]), ("EmailSubmission/set", None))
        self.assertEqual(answer["created"]["s"]["emailId"], self.emails()[0])

    def test_submission_adds_missing_date_and_message_id_headers(self) -> None:
        self.upload(b"From: ann@example.org\r\nTo: zoe@example.net\r\n\r\nx\r\n", "Drafts")
        self.submit(self.emails()[0])
        header = self.read(self.queue()[0]).partition(b"\r\n\r\n")[0]
        self.assertEqual(
            [line.split(b":")[0] for line in header.split(b"\r\n")], [b"Date", b"Message-ID", b"From", b"To"]
        )


class RefusalTests(SendingTestCase):
    """The checks of sender and recipients."""

    def envelope(self, *recipients: str, sender: str = ANN, **parameters: str | None) -> Any:
        """Return an envelope."""
        return {
            "mailFrom": {"email": sender, "parameters": parameters or None},
            "rcptTo": [{"email": one} for one in recipients],
        }

    def test_jmap_submission_accepts_only_addresses_of_the_account_as_senders(self) -> None:
        for address in (BOB, "eve@example.com", "*@example.org", "", "ann@example.org>"):
            found = self.refused(x_envelope=self.envelope(TO, sender=address))
            self.assertEqual(found["type"], "forbiddenMailFrom", address)
        for people in ([{"email": BOB}], [{"email": ANN}, {"email": BOB}]):
            draft = self.make_draft(**{"from": people, "sender": [{"email": ANN}]})
            self.assertEqual(self.refused(draft)["type"], "forbiddenFrom", people)

    def test_jmap_submission_accepts_a_mixed_case_subaddress_as_sender(self) -> None:
        draft = self.make_draft(**{"from": [{"email": "Ann+List@Example.org"}]})
        self.assertEqual(self.submit(draft)[0]["created"]["k"]["envelope"]["mailFrom"]["email"], "Ann+List@Example.org")

    def test_envelope_sender_of_a_jmap_submission_defaults_to_the_identity_address(self) -> None:
        alias = "other@example.org"
        self.successResultOf(self.store.accounts.add_alias(self.ids[ANN], alias))
        made, _ = self.submit(self.make_draft(**{"from": [{"email": alias}]}))
        self.assertEqual(made["created"]["k"]["envelope"]["mailFrom"]["email"], ANN)

    def test_jmap_submission_is_refused_if_the_recipient_list_is_invalid_or_empty_or_too_long(self) -> None:
        found = self.refused(x_envelope=self.envelope(TO, "nobody", "a b@example.org\r\nDATA"))
        self.assertEqual((found["type"], len(found["invalidRecipients"])), ("invalidRecipients", 2))
        self.assertEqual(self.refused(x_envelope=self.envelope())["type"], "noRecipients")
        self.jmap = attrs.evolve(self.jmap, sending=SubmissionSection(max_recipients=1))
        self.make_responder()
        found = self.refused()
        self.assertEqual((found["type"], found["maxRecipients"]), ("tooManyRecipients", 1))
        self.submit(x_envelope=self.envelope(TO, TO))
        self.assertEqual(len(self.queue()), 1)

    def test_jmap_submission_over_the_hourly_recipient_limit_gets_ratelimit(self) -> None:
        self.jmap = attrs.evolve(self.jmap, sending=SubmissionSection(rate_limit=3))
        self.make_responder()
        self.submit()
        answer, _ = self.submit()
        self.assertEqual(answer["notCreated"]["k"]["type"], "rateLimit")
        self.clock.advance(3_601)
        self.assertIsNotNone(self.submit()[0]["created"])

    def test_jmap_submission_of_a_prepared_customer_is_refused_with_the_reason(self) -> None:
        self.store.sql("UPDATE organisations SET state = 'prepared'")
        found = self.refused()
        self.assertEqual(found["type"], "forbiddenToSend")
        self.assertIn("prepared", found["description"])

    def test_jmap_submission_from_a_prepared_further_domain_is_refused_at_once(self) -> None:
        self.store.sql("UPDATE domains SET is_prepared = true")
        found = self.refused()
        self.assertEqual(found["type"], "forbiddenToSend")
        self.assertIn("until the provider activates it", found["description"])

    def test_jmap_submission_fails_if_no_relay_is_configured_and_names_the_missing_setting(self) -> None:
        self.jmap = attrs.evolve(self.jmap, has_relay=False)
        self.make_responder()
        found = self.refused()
        self.assertEqual(found["type"], "forbiddenToSend")
        self.assertIn("relay.type", found["description"])

    def test_jmap_submission_validates_smtp_parameters_and_queues_them_with_the_mail(self) -> None:
        for name, value in (("RET", "all"), ("HOLDFOR", "x"), ("HOLDUNTIL", None), ("AUTH", "x"), ("ENVID", "a b")):
            found = self.refused(x_envelope=self.envelope(TO, **{name: value}))
            self.assertEqual(found["properties"], ["envelope"], name)
        envelope = self.envelope(TO, ret="HDRS", ENVID="a+b", SIZE="5")
        envelope["rcptTo"][0]["parameters"] = {"NOTIFY": "SUCCESS,FAILURE", "orcpt": "rfc822;z@x"}
        self.submit(x_envelope=envelope)
        dsn_options = self.queue()[0].dsn_options
        self.assertEqual(
            (dsn_options.ret, dsn_options.envid, dsn_options.notify, dsn_options.orcpt),
            ("HDRS", "a+b", "SUCCESS,FAILURE", "rfc822;z@x"),
        )

    def test_jmap_submission_of_an_email_without_a_from_header_is_refused(self) -> None:
        self.upload(b"To: zoe@example.net\r\n\r\nx\r\n", "Drafts")
        found = self.refused(self.emails()[0])
        self.assertEqual((found["type"], found["properties"]), ("invalidEmail", ["from"]))


class DelayedSendTests(SendingTestCase):
    """Delayed messages, which can be cancelled until they are sent."""

    def hold(self, **parameters: str | None) -> Any:
        """Return what the server says of a message that is held back."""
        sender = {"email": ANN, "parameters": parameters}
        answer, _ = self.submit(x_envelope={"mailFrom": sender, "rcptTo": [{"email": TO}]})
        return answer["created"]["k"]

    def undo(self, id: str, **arguments: Any) -> Any:
        """Return the answer to an attempt to take a message back."""
        return self.method("EmailSubmission/set", update={id: {"undoStatus": "canceled"}}, **arguments)

    def test_jmap_submission_with_holdfor_or_holduntil_stays_queued_until_it_is_due(self) -> None:
        now = self.clock.seconds()
        until = datetime.fromtimestamp(now + 3_600, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        for parameters, seconds in (({"HOLDFOR": "600"}, 600), ({"HOLDUNTIL": until}, 3_600), ({"HOLDFOR": None}, 10)):
            made = self.hold(**parameters)
            self.assertEqual(datetime.fromisoformat(made["sendAt"]).timestamp(), now + seconds)
        self.assertEqual(self.successResultOf(self.store.outbox.claim(9, 60.0)), [])
        self.clock.advance(600)
        self.assertEqual(len(self.successResultOf(self.store.outbox.claim(9, 60.0))), 2)

    def test_cancelling_a_jmap_submission_can_move_its_email_back_to_drafts(self) -> None:
        drafts, sent = self.mailbox("drafts"), self.mailbox("sent")
        draft = self.make_draft()
        answer, _ = self.submit(draft, onSuccessUpdateEmail={"#k": {"mailboxIds": {sent: True}}})
        id = answer["created"]["k"]["id"]
        given = {
            "accountId": self.account_id,
            "update": {id: {"undoStatus": "canceled"}},
            "onSuccessUpdateEmail": {id: {"mailboxIds": {drafts: True}}},
        }
        [[_, undone, _], [_, filed, _]] = self.post(["EmailSubmission/set", given, "c"])["methodResponses"]
        self.assertEqual((undone["updated"], filed["updated"]), ({id: None}, {draft: None}))
        self.assertEqual((self.queue(), self.submission(id)["undoStatus"]), ([], "canceled"))
        self.assertEqual(self.email(draft, "mailboxIds")["mailboxIds"], {drafts: True})

    def test_cancelling_a_jmap_submission_that_was_already_sent_gets_cannot_unsend(self) -> None:
        id = self.submit()[0]["created"]["k"]["id"]
        first, second = self.successResultOf(self.store.outbox.claim(9, 60.0))
        self.assertEqual(self.undo(id)["notUpdated"][id]["type"], "cannotUnsend")
        self.successResultOf(self.store.outbox.record_sent([first.id], reply="2.0.0 taken"))
        self.successResultOf(self.store.outbox.postpone(second.id, "cannot connect", 60.0))
        found = self.submission(id)
        self.assertEqual(found["undoStatus"], "final")
        self.assertEqual(
            found["deliveryStatus"],
            {
                TO: {"smtpReply": "250 2.0.0 taken", "delivered": "unknown", "displayed": "unknown"},
                HIDDEN: {"smtpReply": "451 4.0.0 cannot connect", "delivered": "queued", "displayed": "unknown"},
            },
        )
        self.assertEqual(self.undo(id)["notUpdated"][id]["type"], "cannotUnsend")

    def test_jmap_submission_delayed_beyond_the_advertised_maximum_is_refused(self) -> None:
        session = self.http("GET", "/.well-known/jmap").json["accounts"][self.account_id]["accountCapabilities"]
        capability = session["urn:ietf:params:jmap:submission"]
        self.assertEqual(capability["maxDelayedSend"], 366 * 86_400)
        self.assertIn("FUTURERELEASE", capability["submissionExtensions"])
        envelope = {"mailFrom": {"email": ANN, "parameters": {"HOLDFOR": "99999999"}}, "rcptTo": [{"email": TO}]}
        self.assertEqual(self.refused(x_envelope=envelope)["properties"], ["envelope"])

    def test_jmap_submissions_can_be_queried_and_destroyed(self) -> None:
        first, second = self.hold(HOLDFOR="60"), self.hold(HOLDFOR="30")
        query = {"filter": {"undoStatus": "pending"}, "sort": [{"property": "sentAt"}]}
        found = self.method("EmailSubmission/query", **query)
        self.assertEqual(found["ids"], [second["id"], first["id"]])
        self.undo(second["id"])
        changes = self.method("EmailSubmission/queryChanges", sinceQueryState=found["queryState"], **query)
        self.assertEqual((changes["removed"], changes["added"]), ([second["id"]], []))
        for condition, ids in (
            ({"emailIds": [self.submission(first["id"])["emailId"]]}, [first["id"]]),
            ({"identityIds": ["I0"]}, []),
            ({"before": first["sendAt"]}, [second["id"]]),
            ({"after": first["sendAt"]}, [first["id"]]),
        ):
            self.assertEqual(self.method("EmailSubmission/query", filter=condition)["ids"], ids, json.dumps(condition))
        state = self.method("EmailSubmission/get", ids=[])["state"]
        self.method("EmailSubmission/set", destroy=[first["id"]])
        self.assertEqual(self.method("EmailSubmission/changes", sinceState=state)["destroyed"], [first["id"]])
        self.assertEqual(len(self.queue()), 1)


class ImportedMessageTests(SendingTestCase):
    """Messages whose octets the client has chosen."""

    def store_message(self, header: str) -> str:
        """Return the id of a new Email with a header."""
        before = set(self.emails())
        self.upload(f"{header}To: {TO}\r\n\r\nText\r\n".encode())
        [id] = set(self.emails()) - before
        return str(id)

    def test_jmap_submission_refuses_an_email_with_spoofed_or_malformed_address_headers(self) -> None:
        for header, error in (
            (f"Subject: x\rFrom: {BOB}\r\rText\r\nFrom: {ANN}\r\n", "invalidEmail"),
            (f"From: <{ANN}> {BOB}\r\n", "invalidEmail"),
            (f"From: {ANN}\r\nFrom: {BOB}:;\r\n", "invalidEmail"),
            (f"From: {ANN}\r\nResent-From: {BOB}\r\n", "forbiddenFrom"),
            (f'From: {ANN}\r\nCc: "Bob <{BOB}>\r\n', "invalidRecipients"),
        ):
            self.assertEqual(self.refused(self.store_message(header))["type"], error, header)

    def test_jmap_submission_does_not_store_a_copy_of_a_long_header_for_each_recipient(self) -> None:
        filler = f"X-Filler: {'x' * 900}\r\n" * 80
        self.assertEqual(
            self.refused(self.store_message(f"From: {ANN}\r\n{filler}Bcc: {HIDDEN}\r\n"))["type"], "invalidEmail"
        )
        many = {"mailFrom": {"email": ANN}, "rcptTo": [{"email": f"r{number}@example.net"} for number in range(300)]}
        before_bcc = self.store_message(f"From: {ANN}\r\n{filler[: len(filler) // 2]}Bcc: {HIDDEN}\r\n")
        self.assertEqual(self.refused(before_bcc, x_envelope=many)["type"], "invalidEmail")
        self.submit(self.store_message(f"From: {ANN}\r\nBcc: {HIDDEN}\r\n{filler}"))
        for mail in self.queue():
            self.assertLess(len(mail.head), 200)
            self.assertIn(f"From: {ANN}\r\n{filler}To: {TO}\r\n\r\n".encode(), self.read(mail))
        self.assertEqual(len(self.queue()), 2)

    def test_cancelled_jmap_submission_is_shown_as_not_delivered(self) -> None:
        id = self.submit()[0]["created"]["k"]["id"]
        self.method("EmailSubmission/set", update={id: {"undoStatus": "canceled"}})
        self.assertEqual(self.submission(id)["deliveryStatus"][TO]["delivered"], "no")


class IdentitySizeTests(SendingTestCase):
    """All identities of an account have one limit."""

    def test_jmap_identity_over_the_size_quota_can_shrink_but_not_grow(self) -> None:
        self.patch(identities, "JMAP_IDENTITIES_SIZE_MAX", 100)
        made = self.method("Identity/set", create={name: {"email": ANN, "textSignature": "x" * 60} for name in "ab"})
        self.assertEqual((list(made["created"]), made["notCreated"]["b"]["type"]), (["a"], "overQuota"))
        grown = self.method("Identity/set", update={self.identity: {"bcc": [{"email": TO}] * 3}})
        self.assertEqual(grown["notUpdated"][self.identity]["type"], "overQuota")
        self.patch(identities, "JMAP_IDENTITIES_SIZE_MAX", 10)
        self.assertTrue(
            self.method("Identity/set", update={made["created"]["a"]["id"]: {"textSignature": "x" * 50}})["updated"]
        )
