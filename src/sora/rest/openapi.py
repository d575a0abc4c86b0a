"""Generates the OpenAPI 3.1 document of an API from its operations."""

import inspect
import re
from collections.abc import Mapping, Sequence
from itertools import combinations
from typing import Any, Final

import attrs

from sora import __version__
from sora.rest.json_values import make_schema
from sora.rest.operation import (
    Operation,
    RequestValue,
    RequiredMembers,
    ValuePlace,
    find_member_rules,
    find_values,
)

_CAUSE_SCHEMA: Final = {
    "type": "object",
    "description": "Names a common refusal and its values, for translation.",
    "properties": {"name": {"type": "string"}, "values": {"type": "object", "additionalProperties": True}},
    "required": ["name", "values"],
    "additionalProperties": True,
}
_PROBLEM_SCHEMA: Final = {
    "type": "object",
    "description": "Why a request is refused (RFC 9457).",
    "properties": {
        "title": {"type": "string"},
        "status": {"type": "integer", "format": "int64"},
        "detail": {"type": "string"},
        "code": {"type": "string"},
        "cause": _CAUSE_SCHEMA,
        "outage": {"type": "boolean", "description": "The object store is throttling or away, so waiting may help."},
        "errors": {
            "type": "array",
            "items": {
                "type": "object",
                "properties": {"field": {"type": "string"}, "detail": {"type": "string"}, "cause": _CAUSE_SCHEMA},
                "required": ["field", "detail"],
                "additionalProperties": True,
            },
        },
    },
    "required": ["title", "status", "detail"],
    "additionalProperties": True,
}
_PROBLEM_RESPONSE: Final[dict[str, Any]] = {
    "description": "The request is refused.",
    "content": {"application/problem+json": {"schema": {"$ref": "#/components/schemas/Problem"}}},
}
_EVENT_HEADERS: Final = {
    "webhook-id": "The event's id, which is the same in each attempt.",
    "webhook-timestamp": "The time of this attempt, in seconds since 1970.",
    "webhook-signature": "Signatures by HMAC-SHA256, as Standard Webhooks specifies them.",
}
IDEMPOTENCY_PARAMETER: Final = {
    "name": "Idempotency-Key",
    "in": "header",
    "description": (
        "Your own name for this call. For a day, a repeated call with this name gets the answer of the first."
    ),
    "schema": {"type": "string", "minLength": 1, "maxLength": 255, "pattern": "^[!-~]+$"},
}


def make_document(
    operations: Sequence[Operation[Any]],
    base: str,
    *,
    description: str = "Administers a sora mail store.",
    events: Mapping[str, type] | None = None,
) -> dict[str, Any]:
    """Return the document. `base` is the common beginning of all paths; `events` has the data of each webhook."""
    components: dict[str, Any] = {"Problem": _PROBLEM_SCHEMA}
    paths: dict[str, Any] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _describe_operation(operation, components)
    webhooks = {name: {"post": _describe_event(name, data, components)} for name, data in (events or {}).items()}
    return {
        "openapi": "3.1.0",
        "info": {"title": "sora", "version": __version__, "description": description},
        "servers": [{"url": base}],
        "security": [{"key": []}],
        "paths": paths,
        **({"webhooks": webhooks} if webhooks else {}),
        "components": {
            "schemas": components,
            "securitySchemes": {"key": {"type": "http", "scheme": "bearer"}},
        },
    }


def _describe_event(name: str, data: type, components: dict[str, Any]) -> dict[str, Any]:
    properties = {
        "type": {"type": "string", "enum": [name]},
        "timestamp": {"type": "string", "format": "date-time"},
        "data": make_schema(data, components),
    }
    schema = {"type": "object", "properties": properties, "required": list(properties), "additionalProperties": True}
    return {
        "operationId": name.replace(".", "_"),
        "summary": data.__doc__,
        "security": [],
        "parameters": [
            {"name": field, "in": "header", "description": meaning, "required": True, "schema": {"type": "string"}}
            for field, meaning in _EVENT_HEADERS.items()
        ],
        "requestBody": {"required": True, "content": {"application/json": {"schema": schema}}},
        "responses": {"2XX": {"description": "The event is accepted. After any other answer, it is sent again."}},
    }


def _describe_operation(operation: Operation[Any], components: dict[str, Any]) -> dict[str, Any]:
    summary, _, more = inspect.cleandoc(operation.handler.__doc__ or "").partition("\n\n")
    values = find_values(operation.command)
    parameters: list[dict[str, Any]] = [
        {
            "name": name,
            "in": value.place.value,
            "description": value.help,
            "required": default is attrs.NOTHING,
            "schema": value.kind.schema,
            **({"style": "form", "explode": False} if value.kind.schema.get("type") == "array" else {}),
        }
        for name, (value, default) in values.items()
        if value.place in (ValuePlace.PATH, ValuePlace.QUERY)
    ]
    if operation.method == "POST" and operation.changes:
        parameters.append(IDEMPOTENCY_PARAMETER)
    description: dict[str, Any] = {
        "operationId": operation.name,
        "summary": re.sub(r"\s+", " ", summary),
        "tags": [operation.segments[0]],
        "parameters": parameters,
        "responses": {
            str(operation.status.value): _describe_answer(operation, components),
            **{
                str(status.value): _describe_partial_answer(operation, components)
                for status in operation.other_statuses
            },
            "default": _PROBLEM_RESPONSE,
        },
    }
    if not operation.needs_sign_in:
        description["security"] = []
    if more:
        description["description"] = re.sub(r"\s+", " ", more)
    request_body = _describe_body(operation)
    if request_body is not None:
        description["requestBody"] = request_body
    return description


def _describe_answer(operation: Operation[Any], components: dict[str, Any]) -> dict[str, Any]:
    if operation.answer is None:
        return {"description": "Done."}
    if operation.answer is bytes:
        # Generated clients drop an answer without a schema. But an event stream has no end, and JSON is no string.
        is_download = operation.media_type not in ("text/event-stream", "application/json")
        content = {"schema": {"type": "string", "format": "binary"}} if is_download else {}
        return {"description": "Done.", "content": {operation.media_type: content}}
    return {
        "description": "Done.",
        "content": {"application/json": {"schema": make_schema(operation.answer, components)}},
    }


def _describe_partial_answer(operation: Operation[Any], components: dict[str, Any]) -> dict[str, Any]:
    answer = _describe_answer(operation, components)
    return {"description": "Not all of it was done.", "content": {**answer["content"], **_PROBLEM_RESPONSE["content"]}}


def _describe_body(operation: Operation[Any]) -> dict[str, Any] | None:
    values = find_values(operation.command)
    for value, _ in values.values():
        if value.place is ValuePlace.RAW_BODY:
            kind = str(value.kind.schema["contentMediaType"])
            least = int(value.kind.schema["minLength"])
            described = {"type": "string", **({"minLength": least} if least else {})}
            return {"required": least > 0, "description": value.help, "content": {kind: {"schema": described}}}
    members = {
        name: rule_of_members for name, rule_of_members in values.items() if rule_of_members[0].place is ValuePlace.BODY
    }
    if not members:
        return None
    required = [name for name, (_, default) in members.items() if default is attrs.NOTHING]
    properties = {name: {**value.kind.schema, "description": value.help} for name, (value, _) in members.items()}
    described = {"type": "object", "properties": properties, "required": required, "additionalProperties": False}
    rules = [
        rule
        for rule_of_members in find_member_rules(operation.command)
        for rule in _make_member_rules(rule_of_members, members)
    ]
    if rules:
        described["allOf"] = rules
    also = {
        kind: {"schema": {"type": "string", "minLength": 1, "description": help}}
        for kind, help in operation.other_media_types.items()
    }
    needed = bool(required) or any(
        rule_of_members.at_least_one for rule_of_members in find_member_rules(operation.command)
    )
    return {"required": needed, "content": {"application/json": {"schema": described}, **also}}


def _make_member_rules(rule: RequiredMembers, members: Mapping[str, tuple[RequestValue, Any]]) -> list[dict[str, Any]]:
    """Return the schemas for a rule about several members."""
    rules: list[dict[str, Any]] = []
    if rule.at_most_one:
        rules += [{"not": _make_presence_schema(members, *pair)} for pair in combinations(rule.names, 2)]
    if rule.at_least_one:
        rules.append({"anyOf": [_make_presence_schema(members, name) for name in rule.names]})
    return rules


def _make_presence_schema(members: Mapping[str, tuple[RequestValue, Any]], *names: str) -> dict[str, Any]:
    """Return the schema of an object that has all these members with a value, not false or an empty list."""
    something = {"boolean": {"const": True}, "array": {"minItems": 1}}
    kinds = {name: members[name][0].kind.schema.get("type") for name in names}
    more = {name: something[kind] for name, kind in kinds.items() if kind in something}
    return {"required": list(names), **({"properties": more} if more else {})}
