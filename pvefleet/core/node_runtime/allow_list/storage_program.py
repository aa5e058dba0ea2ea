"""The filter through which storage.cfg passes on a node, if it has a line that is not allowed as a whole."""

from __future__ import annotations

from pvefleet.core.node_runtime.allow_list.cluster_formats import STORAGE
from pvefleet.core.node_runtime.allow_list.lines import allowed_text


def print_storages() -> None:
    """Filter standard input."""
    with open(0, "rb") as source, open(1, "wb") as output:
        output.write(allowed_text(STORAGE, source.read()))
