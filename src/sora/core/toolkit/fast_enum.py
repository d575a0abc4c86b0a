"""An `Enum` with fast hashing, for members that are looked up at each command."""

from enum import Enum


class FastEnum(Enum):
    """An `Enum` whose members are hashed by C code; the hash of `Enum` is a slower Python function."""

    __hash__ = object.__hash__
