"""Web Push: messages that only a client can read, signed by the server, and sent only where that is permitted."""

import unittest

import jwt
from cryptography.hazmat.primitives.asymmetric import ec

from sora.core.formats.encoding import encode_base64url
from sora.protocols.jmap.web_push import (
    ApplicationServerKey,
    PushDestinations,
    decode_base64url,
    encrypt_message,
    read_client_key,
)


class EncryptionTests(unittest.TestCase):
    def test_web_push_message_is_encrypted_as_in_the_example_of_rfc_8291(self) -> None:
        own = ec.derive_private_key(
            int.from_bytes(decode_base64url("yfWPiYE-n46HLnH0KqZOF1fJJU3MYrct3AELtAQ-oRw")), ec.SECP256R1()
        )
        client = "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4"
        sent = encrypt_message(
            b"When I grow up, I want to be a watermelon",
            decode_base64url(client),
            decode_base64url("BTBZMqHH6r4Tts7J_aSIgg"),
            own_key=own,
            salt=decode_base64url("DGv6ra1nlYgDCS1FRnbzlw"),
        )
        expected = (
            "DGv6ra1nlYgDCS1FRnbzlwAAEABBBP4z9KsN6nGRTbVYI_c7VJSPQTBtkgcy27mlmlMoZIIgDll6e3vCYLocInmYWAmS6TlzAC8wEqKK6PBru3jl7A_y"
            "l95bQpu6cVPTpK4Mqgkf1CXztLVBSt2Ks3oZwbuwXPXLWyouBWLVWGNWQexSgSxsj_Qulcy4a-fN"
        )
        self.assertEqual(encode_base64url(sent), expected)

    def test_web_push_vapid_token_names_the_push_service_and_the_contact_address(self) -> None:
        key = ApplicationServerKey(b"x" * 32)
        field = key.make_authorization("https://push.example:444/a?b", contact="mailto:me@example.org", now=1_000)
        token, shown = field.removeprefix("vapid t=").split(", k=")
        self.assertEqual((shown, ApplicationServerKey(b"x" * 32).public_key), (key.public_key, key.public_key))
        public = read_client_key(decode_base64url(shown))
        claims = jwt.decode(
            token, public, algorithms=["ES256"], audience="https://push.example:444", options={"verify_exp": False}
        )
        self.assertEqual(claims["sub"], "mailto:me@example.org")
        self.assertLessEqual(claims["exp"], 1_000 + 86_400)

    def test_base64url_is_read_with_and_without_padding(self) -> None:
        self.assertEqual([decode_base64url(text) for text in ("_-A", "_-A=")], [b"\xff\xe0"] * 2)
        for text in ("", "a b", "a+b/", "é"):
            with self.assertRaises(ValueError):
                decode_base64url(text)


class DestinationTests(unittest.TestCase):
    def test_web_push_url_must_be_https_on_the_default_port(self) -> None:
        anywhere = PushDestinations()
        self.assertIsNone(anywhere.find_complaint("https://push.example/a?b=c"))
        for url in (
            "",
            "http://push.example/",
            "https://push.example:8443/",
            "https://me:pw@push.example/",
            "https:///a",
            "https://push.example/ a",
            "https://push.example:x/",
            "https://push.example/" + "x" * 2_000,
        ):
            self.assertIsNotNone(anywhere.find_complaint(url), url)

    def test_web_push_goes_only_to_hosts_and_ports_on_the_allow_list(self) -> None:
        some = PushDestinations(frozenset(("push.example", "ntfy.internal:8443")))
        for url in ("https://push.example/a", "https://ntfy.internal:8443/a"):
            self.assertIsNone(some.find_complaint(url))
        for url in ("https://other.example/", "https://push.example:8443/", "https://ntfy.internal/"):
            self.assertIsNotNone(some.find_complaint(url))
