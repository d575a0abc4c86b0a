"""The schema of the first release, from which tests upgrade."""

from pathlib import Path

RELEASED = 14
"""The newest delta of the first release."""
RELEASED_FUNCTIONS = Path(__file__).with_name("first_release_functions.sql").read_text()
