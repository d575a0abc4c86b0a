"""Reads the DNS record of a DKIM key (RFC 6376 3.6)."""


def parse_tags(text: str) -> dict[str, str]:
    """Return the tags of a signature or a key record (RFC 6376 3.2), without spaces."""
    pairs = ("".join(tag.split()).partition("=") for tag in text.split(";"))
    return {name: value for name, _, value in pairs if name}


def _read_key(record: str) -> tuple[str, str, str | None]:
    tags = parse_tags(record)
    return tags.get("v", "DKIM1"), tags.get("k", "rsa"), tags.get("p")


def find_record_problem(expected: str, published: list[str]) -> str | None:
    """Return why receivers cannot use the TXT records of a key's name, as the end of a sentence; None if they can."""
    if not published:
        return "is missing in the DNS"
    if len(published) > 1:
        # RFC 6376 3.6.2.2
        return f"has {len(published)} records in the DNS instead of one"
    if _read_key(published[0]) != _read_key(expected):
        return "has another key in the DNS, or is cut off"
    return None
