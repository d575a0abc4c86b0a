"""Makes a valid call of each operation."""

from typing import Any

from sora.rest.operation import Operation, ValuePlace, find_member_rules, find_values

VALUES: dict[str, Any] = {
    "email": "victim@one.example",
    "alias": "alias@one.example",
    "domain": "one.example",
    "address": "192.0.2.7",
    "mailbox": "INBOX",
    "into": "Archive",
    "run": "run-5f1c09ab37d2",
    "identifier": "own@two.example",
    "rights": "lrs",
    "name": "main",
    "group": "$sales@one.example",
    "hash": "0" * 64,
    "primary": "alias@one.example",
    "successor": "victim@one.example",
    "message_id": "1@example.net",
    "copies": ["1.1"],
    "blocked": ["example.net"],
}
"""Values that refer to the other tenant; all other values are generated from their schema."""
CREATIONS = ("create_account", "create_profile")


def make_value(kind: Any) -> Any:
    """Return a value that a schema allows."""
    if "enum" in kind:
        return kind["enum"][0]
    if "anyOf" in kind:
        return make_value({"type": "string", **kind["anyOf"][0]})
    if kind.get("format") == "date-time":
        return "2100-01-01T00:00:00Z"
    return {
        "integer": kind.get("minimum"),
        "boolean": False,
        "array": [],
        "string": "x" * max(1, kind.get("minLength", 1)),
    }[kind["type"]]


def make_call(operation: Operation[Any], named: dict[str, Any]) -> tuple[str, Any]:
    """Return the path and the body of a call with the named values."""
    path, queries = operation.path, []
    body: Any = {}
    for name, (value, _) in find_values(operation.command).items():
        given = named[name] if name in named else make_value({"type": "string", **value.kind.schema})
        if value.place is ValuePlace.RAW_BODY:
            body = b"keep;"
        elif value.place is ValuePlace.PATH:
            path = path.replace(f"{{{name}}}", str(given))
        elif value.place is ValuePlace.BODY:
            body[name] = given
        elif value.place is ValuePlace.QUERY and name in named:
            queries.append(f"{name}={given}")
    for rule in find_member_rules(operation.command):
        for name in rule.names[1:] if rule.at_most_one else ():
            del body[name]
    if operation.name in CREATIONS:
        body = {"email": "new@one.example"}
    elif operation.name == "deliver_mail":
        body = {"recipients": [named["email"]], "message": "x", "mailbox": "INBOX"}
    query = "?" + "&".join(queries) if queries else ""
    return path + query, body or None
