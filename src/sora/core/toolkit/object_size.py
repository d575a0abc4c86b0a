"""Measures the memory of objects whose form varies too much for an estimate."""

import gc
from collections.abc import Iterable
from sys import getsizeof
from types import BuiltinFunctionType, FunctionType, ModuleType


def measure_objects(root: object, *, shared: Iterable[object] = ()) -> int:
    """Return the octets of an object and of all that it keeps alive.

    Classes, modules and their functions do not count, nor do the `shared` objects.
    """
    seen, waiting, octets = set(map(id, shared)), [root], 0
    for part in waiting:
        if id(part) in seen:
            continue
        seen.add(id(part))
        if type(part) is FunctionType:
            if "<locals>" in part.__qualname__:
                octets += getsizeof(part)
                waiting += part.__closure__, part.__defaults__, part.__annotate__
        elif not isinstance(part, (type, ModuleType, BuiltinFunctionType)):
            octets += getsizeof(part)
            # The collector skips the keys of a dictionary if all are texts.
            waiting += (*part, *part.values()) if type(part) is dict else gc.get_referents(part)
    return octets
