"""Tests of the operations on filter scripts."""

from tests.unit.administration.operations.mail_case import ANN, MailApiTestCase


class ScriptsApiTests(MailApiTestCase):
    def test_admin_api_can_store_and_activate_and_delete_a_sieve_script(self) -> None:
        path = f"{ANN}/scripts/my%2Fown%20rules"
        text = b'require "fileinto"; fileinto "Junk";'
        self.assertEqual(self.call_ok("PUT", f"{path}?activate=true", text), {"warnings": []})
        answer = self.call("GET", path)
        self.assertEqual((answer.headers["content-type"], answer.body), ("application/sieve", text))
        [script] = self.call_ok("GET", f"{ANN}/scripts")["scripts"]
        self.assertEqual((script["name"], script["active"], script["size"]), ("my/own rules", True, len(text)))
        self.refused(409, "DELETE", path)
        self.call_ok("DELETE", f"{ANN}/active-script")
        self.assertFalse(self.call_ok("GET", f"{ANN}/scripts")["scripts"][0]["active"])
        self.call_ok("POST", f"{path}/activate")
        self.call_ok("DELETE", f"{ANN}/active-script")
        self.call_ok("DELETE", path)
        self.refused(404, "GET", path)
        self.refused(404, "POST", f"{path}/activate")

    def test_admin_api_refuses_an_invalid_sieve_script_and_gives_the_position_of_the_error(self) -> None:
        for method, path in (("PUT", f"{ANN}/scripts/a"), ("POST", "/sieve/check")):
            problem = self.refused(422, method, path, b'keep;\n  fileinto "x";')
            self.assertEqual([one["field"] for one in problem["errors"]], ["2:3"])
        self.assertEqual(self.call_ok("GET", f"{ANN}/scripts")["scripts"], [])
        self.assertEqual(self.call_ok("POST", "/sieve/check", b"keep;"), {"warnings": []})
        self.refused(413, "PUT", f"{ANN}/scripts/a", b"#" * 300_000)
