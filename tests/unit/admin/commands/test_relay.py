"""`sora-admin relay`."""

import json

from click import testing

from tests.contract.mail import message, new_body
from tests.contract.outbox import outgoing
from tests.support.long import long_test
from tests.unit.admin.cli_case import CliTestCase
from tests.unit.admin.client.caller_cases import RemoteCliTestCase, RunningServerTestCase


class RelayTests(CliTestCase):
    """The queue as operators see it."""

    def setUp(self) -> None:
        super().setUp()
        raw = message("On")
        self.whole = b"X: 1\r\n" + raw
        rows = [outgoing(head=b"X: 1\r\n", body=new_body(raw)), outgoing("c@example.net")]
        self.successResultOf(self.storage.store.outbox.add(rows))
        self.successResultOf(self.storage.store.outbox.give_up(2, "550 no"))

    def relay(self, *arguments: str) -> str:
        return self.run_ok("relay", *arguments, "-c", str(self.config))

    def test_cli_lists_and_counts_the_messages_in_the_relay_queue(self) -> None:
        heads, *lines = (line.split() for line in self.relay("list").splitlines())
        self.assertEqual(heads[:2], ["id", "state"])
        self.assertEqual([line[:3] for line in lines], [["1", "pending", "redirect"], ["2", "failed", "redirect"]])
        self.assertEqual(lines[1][-2:], ["550", "no"])
        rows = json.loads(self.relay("list", "--json", "--status", "failed"))
        self.assertEqual([(row["recipient"], row["error"]) for row in rows], [("c@example.net", "550 no")])
        self.assertEqual(json.loads(self.relay("stats", "--json"))["failed"], 1)

    def test_cli_shows_the_outgoing_queue_with_its_destinations_if_stdout_is_a_terminal(self) -> None:
        outbox = self.storage.store.outbox
        self.successResultOf(outbox.record_relay_state("connection refused", 60.0))
        self.successResultOf(outbox.postpone(1, "451 later", 0.0, pauses=(0.0,)))
        self.assertNotIn("destination", self.relay("list"))
        self.patch(testing._NamedTextIOWrapper, "isatty", lambda _: True)
        messages, destinations = self.relay("list").split("\n\n")
        self.assertEqual(messages.split()[:2], ["id", "state"])
        self.assertEqual(len(messages.splitlines()), 3)
        _, relay, domain = destinations.splitlines()
        self.assertTrue(relay.startswith("(the relay)") and "connection refused" in relay, relay)
        self.assertEqual(domain.split()[:4], ["example.net", "1", "fails", "since"])

    def test_cli_lists_the_destination_domains_of_the_outgoing_queue_as_json_or_text(self) -> None:
        (one,) = json.loads(self.relay("destinations", "--json"))
        self.assertEqual((one["name"], one["waiting"], one["failures"]), ("example.net", 1, 0))
        self.assertIn("no failures", self.relay("destinations"))

    def test_cli_can_print_a_whole_message_from_the_outgoing_queue(self) -> None:
        self.assertEqual(self.relay("show", "1"), self.whole.decode().replace("\r\n", "\n"))
        self.assertEqual(self.admin("relay", "show", "9", "-c", str(self.config)).exit_code, 1)

    def test_cli_can_retry_and_delete_messages_in_the_outgoing_queue(self) -> None:
        self.assertEqual(self.relay("retry", "--all"), "1 will be sent again\n")
        self.assertEqual(self.relay("delete", "1", "2", "9"), "2 deleted\n")
        self.assertEqual(self.relay("list"), "")
        self.assertEqual(self.admin("relay", "retry", "-c", str(self.config)).exit_code, 2)

    def test_cli_fails_if_asked_to_retry_or_delete_a_message_that_is_not_in_the_outgoing_queue(self) -> None:
        for command in ("retry", "delete"):
            result = self.admin("relay", command, "8", "9", "-c", str(self.config))
            self.assertEqual(result.exit_code, 1, command)
            self.assertIn("there is no message 9 in the queue", result.stderr)
        self.assertEqual(len(self.relay("list").splitlines()), 3)


@long_test
class RemoteRelayTests(RelayTests, RemoteCliTestCase):
    """Relay commands through the HTTP API."""


class RunningServerRelayTests(RelayTests, RunningServerTestCase):
    """Outgoing mail, by way of the server."""
