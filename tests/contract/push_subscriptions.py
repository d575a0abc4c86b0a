"""A push subscription that tests store."""

from datetime import UTC, datetime

from sora.storage.interfaces.push_subscriptions import PushSubscription

SUBSCRIPTION = PushSubscription(
    id="W1",
    device_client_id="telephone",
    url="https://push.example/1",
    public_key=b"\0\xff",
    auth_secret=b"secret",
    verification_code="code",
    types=("Email",),
    expires_at=datetime(2100, 1, 1, tzinfo=UTC),
)
