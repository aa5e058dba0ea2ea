"""Compare package versions."""

from __future__ import annotations

import re
from collections.abc import Mapping


def version_numbers(version: str) -> tuple[int, ...]:
    """Return the first three numbers of a version such as ``8.3.7`` or ``7.2-10``."""
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:3])


def node_with_oldest_version(versions: Mapping[str, str]) -> str:
    """Return the node with the oldest version, which is the next node to upgrade."""
    return min(versions, key=lambda node: version_numbers(versions[node]))
