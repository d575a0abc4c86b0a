"""The name under which the manual of sora 1.1 imports `administration.operations.usage`."""

from sora.administration.operations.usage import *  # noqa: F403
