"""The messages between the lab's pmxcfs instances: a line of JSON, then raw bytes. The real wire format differs."""

from __future__ import annotations

import json
from typing import Any

Member = tuple[int, int]
CHUNK = 256 * 1024


def encode(kind: str, payload: bytes = b"", **fields: Any) -> bytes:
    """Encode a message with the given kind, fields and payload."""
    return json.dumps({"kind": kind, **fields}, separators=(",", ":")).encode() + b"\n" + payload


def decode(data: bytes) -> tuple[dict[str, Any], bytes]:
    """Return a message's fields, including `kind`, and its payload.

    Raises:
        ValueError: the data is not a valid message.
    """
    head, _, payload = data.partition(b"\n")
    fields = json.loads(head)
    if not isinstance(fields, dict) or "kind" not in fields:
        raise ValueError("not a message")
    return fields, payload
