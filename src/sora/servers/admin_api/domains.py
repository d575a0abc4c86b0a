"""The name of `administration.operations.domains` in sora 1.1, whose manual describes it."""

from sora.administration.operations.domains import *  # noqa: F403
