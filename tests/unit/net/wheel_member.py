"""A member of a timer wheel for tests."""

from sora.net.timer_wheel import TimerWheel


class Member:
    def __init__(self, wheel: TimerWheel, deadline: float) -> None:
        self.wheel = wheel
        self.expires_at = deadline
        self.watched_at: int | None = None
        self.expired: list[float] = []
        self.again = 0.0

    def handle_deadline(self) -> None:
        self.expired.append(self.wheel.now())
        if self.again:
            self.expires_at = self.wheel.now() + self.again
