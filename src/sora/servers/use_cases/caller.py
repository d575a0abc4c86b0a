"""The name of `self_service.caller` in sora 1.1, whose manual describes it."""

from sora.self_service.caller import *  # noqa: F403
