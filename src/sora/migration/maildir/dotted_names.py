"""Finds the true names of the folders in a staged copy, where Dovecot has put `_` for each dot."""

from collections.abc import Collection


def replace_dots(name: str) -> str:
    """Return the name that a mailbox has in a staged copy."""
    return name.replace(".", "_")


def find_dotted_names(listed: Collection[str], recorded: Collection[str]) -> dict[str, str]:
    """Return the names with dots by their spellings in the copy.

    `listed` are Dovecot's mailboxes, and `recorded` those of earlier runs. A mailbox that a version up to 1.6 has
    imported with `_` keeps that name.
    """
    unambiguous = [name for name in listed if replace_dots(name) not in listed]
    dotted = {replace_dots(name): name for name in (*unambiguous, *recorded) if "." in name}
    kept = {name.rsplit("/", depth)[0] for name in recorded for depth in range(name.count("/") + 1)} & dotted.keys()
    return {
        spelling: name
        for spelling, name in dotted.items()
        if not any(f"{spelling}/".startswith(f"{one}/") for one in kept)
    }
