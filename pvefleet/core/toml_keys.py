"""Find a dotted TOML key with too many parts before it is parsed.

tomllib's time and memory grow with the square of the number of parts: 10,000 parts, in a file of 20 kB, take 400 MB.
"""

from __future__ import annotations

import re

MAX_PARTS = 100
_PART = r"""[\w-]++|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*+'"""
_OVERLONG_KEY = re.compile(rf"(?:\.[ \t]*+(?:{_PART})[ \t]*+){{{MAX_PARTS}}}")


def overlong_key(text: str) -> re.Match[str] | None:
    """Return the first key in *text* that has more than :data:`MAX_PARTS` parts, or None."""
    return _OVERLONG_KEY.search(text)
