"""`value`: the decorator for small immutable classes that are instantiated at each command.

mypy treats `value` as `attrs.frozen`. At run time nothing prevents a change, because frozen instances take four times
as long to create: they set each attribute by a function call.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from attrs import frozen as value
else:
    from functools import partial

    import attrs

    value = partial(attrs.define, unsafe_hash=True)

__all__ = ["value"]
