"""`pvesh`: only lists the backups on a storage of this node as JSON, and ends a task of this node."""

from __future__ import annotations

import json
import os
import re
import signal

from . import archives, arguments, cfs, tasks
from .cfs import CommandError
from .layout import node_name


def _get(words: list[str], options: dict[str, str]) -> int:
    path = re.fullmatch(rf"get /nodes/(?:localhost|{node_name()})/storage/([^/]+)/content", " ".join(words))
    if path is None or (options.get("content"), options.get("output-format")) != ("backup", "json"):
        raise CommandError(f"the lab does not emulate: pvesh {' '.join(words)}", 127)
    print(json.dumps(archives.listing(path[1], options.get("vmid", "")), sort_keys=True, separators=(",", ":")))
    return 0


def _delete(words: list[str], _options: dict[str, str]) -> int:
    path = re.fullmatch(rf"delete /nodes/(?:localhost|{node_name()})/tasks/UPID:[^:]+:(\w+):(\w+):\S+", " ".join(words))
    if path is None:
        raise CommandError(f"the lab does not emulate: pvesh {' '.join(words)}", 127)
    worker = int(path[1], 16)
    if tasks.start_ticks(worker) == int(path[2], 16):
        os.killpg(worker, signal.SIGKILL)
    return 0


def main(argv: list[str]) -> int:
    """Run one pvesh command."""
    command = _delete if argv[:1] == ["delete"] else _get
    return cfs.run(lambda: command(*arguments.split(argv)))
