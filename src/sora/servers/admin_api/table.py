"""The name of `administration.operations.table` in sora 1.1, whose manual describes it."""

from sora.administration.operations.table import *  # noqa: F403
