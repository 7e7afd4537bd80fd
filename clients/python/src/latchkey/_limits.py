"""Explains a rejected request in terms of the client's arguments. Only the server enforces the limits."""

_NAME = "name must have 1 to 1024 bytes"

# By the server's field. Its own messages suffice if an argument has the same name.
_BY_FIELD = {
    "lock_key": _NAME,
    "keys": "name must be a list of 1 to 64 names",
    "ttl_ms": "ttl must be at most 3650 days",
    "of": "capacity must be an integer from 1 to 1048576",
}


def explain(message: str, code: str | None, field: object) -> str:
    """Add the argument and its limit to the server's message."""
    if code == "body_too_large":
        return f"{message} ({_NAME}, client_id at most 256, and metadata at most 4096)"
    if limit := _BY_FIELD.get(str(field)):
        return f"{message} ({limit})"
    return message
