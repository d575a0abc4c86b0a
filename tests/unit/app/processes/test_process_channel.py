"""The channel between a parent and a child."""

import pickle

from twisted.internet.testing import StringTransport
from twisted.trial import unittest

from sora.app.processes import process_channel
from sora.config.load import parse_configuration
from sora.config.secret import Secret
from sora.storage.postgres.connection.settings import DatabaseSettings

TEXT = """
[database]
hosts = ["db.example.org"]
password = "hush"
[storage.sealing]
keys = { k1 = "1111111111111111111111111111111111111111111111111111111111111111" }
[servers.imap]
addr = ":143"
[[servers.imap.client_filters]]
client_name = "^Outlook"
[servers.metrics]
addr = ":9090"
api_key = "open sesame"
allowed_hosts = ["10.0.0.0/8"]
"""


class RecordingChannel(process_channel.ProcessChannel):
    """A channel that records the messages that it receives."""

    def __init__(self) -> None:
        self.words: list[tuple[bytes, bytes]] = []
        self.ends = 0

    def handle_message(self, word: bytes, content: bytes) -> None:
        self.words.append((word, content))

    def handle_close(self) -> None:
        self.ends += 1


class ChannelTests(unittest.SynchronousTestCase):
    def test_interprocess_messages_are_reassembled_from_single_octets(self) -> None:
        speaker, heard = RecordingChannel(), RecordingChannel()
        transport = StringTransport()
        speaker.makeConnection(transport)
        heard.makeConnection(StringTransport())
        speaker.send_message(process_channel.READY)
        speaker.send_message(process_channel.METRICS, b"a b\nc")
        for octet in transport.value():
            heard.dataReceived(bytes((octet,)))
        self.assertEqual(heard.words, [(b"READY", b""), (b"METRICS", b"a b\nc")])

    def test_send_on_a_closed_interprocess_channel_is_ignored(self) -> None:
        speaker = RecordingChannel()
        speaker.send_message(process_channel.DRAIN)
        transport = StringTransport()
        speaker.makeConnection(transport)
        speaker.connectionLost()
        speaker.send_message(process_channel.DRAIN)
        self.assertEqual((transport.value(), speaker.ends), (b"", 1))

    def test_secrets_survive_pickling_for_a_child_process(self) -> None:
        orders = process_channel.ChildOrders(
            slot="0",
            configuration=parse_configuration(TEXT),
            database=DatabaseSettings(password="hush"),
            sockets={"imap": 4},
            sign_in_key=b"k" * 32,
        )
        packed = process_channel.pickle_content(orders)
        self.assertLess(len(packed), 65_536)
        self.assertEqual(process_channel.unpickle_content(packed, process_channel.ChildOrders), orders)

    def test_pickling_a_secret_raises_type_error(self) -> None:
        with self.assertRaises(TypeError):
            pickle.dumps(Secret("hush"))

    def test_interprocess_channel_refuses_to_unpickle_an_unexpected_type(self) -> None:
        with self.assertRaises(TypeError):
            process_channel.unpickle_content(pickle.dumps([]))
