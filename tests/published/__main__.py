"""`python -m tests.published` adds the new entries to the lists. It never removes one."""

from tests.published.entries import LIST_FILE, list_entries
from tests.published.value_types import TYPES_FILE, list_value_types

for file, entries in (LIST_FILE, list_entries()), (TYPES_FILE, list_value_types()):
    file.write_text("\n".join(sorted(entries.union(file.read_text("utf-8").splitlines()))) + "\n", "utf-8")
