"""Text in the files that Proxmox VE writes without an encoding, such as ha/resources.cfg and ha/groups.cfg.

Perl writes such a file as Latin-1, unless the new value has a character beyond Latin-1. Then it writes the whole file
as UTF-8, and encodes the bytes of all earlier values once more. One file can therefore mix several encodings.
"""

from __future__ import annotations

import string
from urllib.parse import quote

_UNESCAPED = " " + string.punctuation.replace("%", "")


def escape_rule_comment(comment: str) -> str:
    """Return a comment as ``ha-manager rules`` needs it: it decodes ``%XX``, and damages or rejects non-ASCII text."""
    return quote(comment, safe=_UNESCAPED)


def decode_file(content: bytes) -> str:
    """Decode such a file, each line separately."""
    if content.isascii():
        return content.decode("ascii")
    return "\n".join(undo_utf8_encoding(line) for line in content.decode("latin-1").split("\n"))


def undo_utf8_encoding(text: str) -> str:
    """Remove every layer of UTF-8 encoding from *text*, in which each character may stand for one byte."""
    while not text.isascii():
        try:
            text = text.encode("latin-1").decode("utf-8")
        except UnicodeError:
            break
    return text
