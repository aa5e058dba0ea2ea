"""Emulate three `pvesh` calls: listing a storage's backups, reading a CA's metadata, and stopping a task."""

from __future__ import annotations

import json
import os
import re
import signal

from . import acme, archives, arguments, cfs, tasks
from .cfs import CommandError
from .layout import node_name


def _get(args: list[str], options: dict[str, str]) -> int:
    if args == ["get", "/cluster/acme/meta"] and options.get("output-format") == "json":
        print(json.dumps(acme.metadata(options.get("directory", acme.PRODUCTION)), separators=(",", ":")))
        return 0
    path = re.fullmatch(rf"get /nodes/(?:localhost|{node_name()})/storage/([^/]+)/content", " ".join(args))
    if path is None or (options.get("content"), options.get("output-format")) != ("backup", "json"):
        raise CommandError(f"the lab does not emulate: pvesh {' '.join(args)}", 127)
    print(json.dumps(archives.listing(path[1], options.get("vmid", "")), sort_keys=True, separators=(",", ":")))
    return 0


def _delete(args: list[str], _options: dict[str, str]) -> int:
    path = re.fullmatch(rf"delete /nodes/(?:localhost|{node_name()})/tasks/UPID:[^:]+:(\w+):(\w+):\S+", " ".join(args))
    if path is None:
        raise CommandError(f"the lab does not emulate: pvesh {' '.join(args)}", 127)
    worker = int(path[1], 16)
    if tasks.start_ticks(worker) == int(path[2], 16):
        os.killpg(worker, signal.SIGKILL)
    return 0


def main(argv: list[str]) -> int:
    """Run one pvesh command."""
    command = _delete if argv[:1] == ["delete"] else _get
    return cfs.run(lambda: command(*arguments.split(argv)))
