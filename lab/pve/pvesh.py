"""`pvesh`: only the backups on a storage of this node, as JSON."""

from __future__ import annotations

import json
import re

from . import archives, arguments, cfs
from .cfs import CommandError
from .layout import node_name


def _get(words: list[str], options: dict[str, str]) -> int:
    path = re.fullmatch(rf"get /nodes/(?:localhost|{node_name()})/storage/([^/]+)/content", " ".join(words))
    if path is None or (options.get("content"), options.get("output-format")) != ("backup", "json"):
        raise CommandError(f"the lab does not emulate: pvesh {' '.join(words)}", 127)
    print(json.dumps(archives.listing(path[1], options.get("vmid", "")), sort_keys=True, separators=(",", ":")))
    return 0


def main(argv: list[str]) -> int:
    """Run one pvesh command."""
    return cfs.run(lambda: _get(*arguments.split(argv)))
