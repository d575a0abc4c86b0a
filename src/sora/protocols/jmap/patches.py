"""Applies patches to objects (RFC 8620 5.3): each key is a path, each value the new value there."""

from collections.abc import Mapping
from typing import Any

from sora.core.limits import JMAP_JSON_DEPTH_MAX
from sora.protocols.jmap.errors import SetError


def apply_patch(value: Mapping[str, Any], patch: Mapping[str, Any]) -> dict[str, Any]:
    """Return an object after a patch; the object itself stays as it is. Raises `SetError`."""
    for key in patch:
        if key.count("/") > JMAP_JSON_DEPTH_MAX:
            raise _invalid_patch(f"the path {key[:100]} has more than {JMAP_JSON_DEPTH_MAX} levels")
    paths = {split_path(key): new for key, new in patch.items()}
    for path in paths:
        if any(path[:length] in paths for length in range(1, len(path))):
            raise _invalid_patch(f"the patch changes both {'/'.join(path)} and an object that contains it")
    patched = dict(value)
    copied: dict[tuple[str, ...], dict[str, Any]] = {(): patched}
    for path, new in paths.items():
        parent = patched
        for depth in range(1, len(path)):
            inner = copied.get(path[:depth])
            if inner is None:
                child = parent.get(path[depth - 1])
                if not isinstance(child, dict):
                    raise _invalid_patch(
                        f"the patch changes a member of {'/'.join(path[:depth])}, "
                        "which does not exist or is not an object"
                    )
                inner = copied[path[:depth]] = parent[path[depth - 1]] = dict(child)
            parent = inner
        if new is None and len(path) > 1:
            parent.pop(path[-1], None)
        else:
            # The caller, which knows the object's type, replaces null by the property's default.
            parent[path[-1]] = new
    return patched


def split_path(path: str) -> tuple[str, ...]:
    """Return the names in a key of a patch, without their escapes (RFC 6901 4)."""
    return tuple(token.replace("~1", "/").replace("~0", "~") for token in path.split("/"))


def _invalid_patch(description: str) -> SetError:
    return SetError("invalidPatch", description[:300])
