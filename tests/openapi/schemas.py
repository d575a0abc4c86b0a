"""Finds and tightens the schemas of an OpenAPI document."""

from collections.abc import Iterator
from typing import Any


def list_json_objects(value: Any) -> Iterator[dict[str, Any]]:
    """Yield each object within a JSON value, and the value itself if it is one."""
    if isinstance(value, dict):
        yield value
    if isinstance(value, dict | list):
        for member in value.values() if isinstance(value, dict) else value:
            yield from list_json_objects(member)


def forbid_undocumented_fields(schemas: dict[str, Any]) -> None:
    """Close the schemas of answers, which are published open for the fields of later releases."""
    for schema in list_json_objects(schemas):
        if "properties" in schema and schema.get("additionalProperties") is True:
            schema["additionalProperties"] = False
