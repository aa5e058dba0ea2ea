"""`lxc-stop -n VMID [--kill | --nokill] [--timeout SECONDS]`, which needs neither pmxcfs nor an unlocked container."""

from __future__ import annotations

import argparse
import sys

from . import guests
from .cfs import CommandError
from .guests import LXC

_NOT_RUNNING = 2


def main(argv: list[str]) -> int:
    """Shut a container down, or kill it."""
    parser = argparse.ArgumentParser(prog="lxc-stop")
    parser.add_argument("-n", "--name", type=int, required=True)
    parser.add_argument("-t", "--timeout", type=int, default=60)
    parser.add_argument("-k", "--kill", action="store_true")
    parser.add_argument("--nokill", action="store_true")
    options = parser.parse_args(argv)
    if not guests.pid(LXC, options.name):
        print(f"lxc-stop: {options.name} is not running", file=sys.stderr)
        return _NOT_RUNNING
    try:
        guests.shut_down(LXC, options.name, 0 if options.kill else options.timeout, force=not options.nokill)
    except CommandError:
        return 1
    return 0
