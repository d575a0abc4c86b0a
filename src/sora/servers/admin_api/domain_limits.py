"""The name of `administration.domain_limits` in sora 1.1, whose manual describes it."""

from sora.administration.domain_limits import *  # noqa: F403
