"""Text in the files that Proxmox VE writes without an encoding: ha/resources.cfg and ha/groups.cfg.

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
    """Decode resources.cfg or groups.cfg, by removing every layer of UTF-8 from each line.

    No single encoding is right. One file can contain ``é`` as Latin-1, ``Łódź`` as UTF-8, and an earlier ``Łódź``
    encoded twice. A step that sets a comment is done only when it reads the same text back.
    """
    return "\n".join(read_back(line) for line in content.decode("latin-1").split("\n"))


def read_back(text: str) -> str:
    """Return what :func:`decode_file` makes of *text* after Proxmox VE has stored it."""
    while not text.isascii():
        try:
            text = text.encode("latin-1").decode("utf-8")
        except UnicodeError:
            break
    return text
