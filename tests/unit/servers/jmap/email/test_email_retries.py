"""The retry loop of Email/set and Email/copy."""

from collections.abc import Sequence

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from sora.mail.emails.email_editor import RetryReason
from sora.servers.jmap.calls.context import PLANS_MAX
from sora.servers.jmap.email.email_retries import retry_with_newer_views


class EmailRetryTests(SynchronousTestCase):
    def test_jmap_email_update_gives_up_with_notfound_after_repeated_conflicts(self) -> None:
        attempts = []

        async def attempt(ids: Sequence[str]) -> dict[str, RetryReason]:
            attempts.append(list(ids))
            return {"busy": RetryReason.VIEW_OUTDATED}

        given_up = self.successResultOf(Deferred.fromCoroutine(retry_with_newer_views(attempt, ["calm", "busy"])))
        self.assertEqual({id: error.to_json()["type"] for id, error in given_up.items()}, {"busy": "rateLimit"})
        self.assertEqual(attempts, [["calm", "busy"]] + [["busy"]] * (PLANS_MAX - 1))

    def test_conflict_on_one_email_does_not_fail_the_jmap_update_of_another(self) -> None:
        attempts = []

        async def attempt(ids: Sequence[str]) -> dict[str, RetryReason]:
            attempts.append(list(ids))
            return {"calm": RetryReason.ROLLED_BACK, "busy": RetryReason.VIEW_OUTDATED} if "busy" in ids else {}

        given_up = self.successResultOf(Deferred.fromCoroutine(retry_with_newer_views(attempt, ["calm", "busy"])))
        self.assertEqual(list(given_up), ["busy"])
        self.assertEqual(attempts, [["calm", "busy"]] * PLANS_MAX + [["calm"]])
