"""The name of `rest.routes` in sora 1.1, whose manual describes it."""

from sora.rest.routes import *  # noqa: F403
