"""The name of `administration.operations.accounts` in sora 1.1, whose manual describes it."""

from sora.administration.operations.accounts import *  # noqa: F403
