"""The name of `rest.operation` in sora 1.1, whose manual describes it."""

from sora.rest.operation import *  # noqa: F403
