"""Emulate `timedatectl show`. The clock is reported as synchronized unless the node has a `date_skew`."""

from __future__ import annotations

import argparse
import sys
import time

from .layout import NodeSettings

_STAMP = "%a %Y-%m-%d %H:%M:%S UTC"


def properties(settings: NodeSettings, now: float) -> dict[str, str]:
    """Return the properties that `timedatectl show` prints, in systemd's order.

    Args:
        settings: the node's settings.
        now: the host's clock in seconds since the epoch.
    """
    stamp = time.strftime(_STAMP, time.gmtime(now + settings.date_skew))
    return {
        "Timezone": "Etc/UTC",
        "LocalRTC": "no",
        "CanNTP": "yes",
        "NTP": "yes",
        "NTPSynchronized": "no" if settings.date_skew else "yes",
        "TimeUSec": stamp,
        "RTCTimeUSec": stamp,
    }


def show(values: dict[str, str], wanted: list[str], *, value_only: bool) -> str:
    """Format all properties, or only the *wanted* ones. Unknown names are ignored."""
    chosen = [(name, text) for name, text in values.items() if not wanted or name in wanted]
    return "".join(f"{text}\n" if value_only else f"{name}={text}\n" for name, text in chosen)


def main(argv: list[str]) -> int:
    """Run `timedatectl show [-p NAMES] [--value]`. Other verbs are not emulated."""
    parser = argparse.ArgumentParser("timedatectl", add_help=False)
    parser.add_argument("verb", nargs="?", default="status")
    parser.add_argument("-p", "--property", action="append", default=[])
    parser.add_argument("--value", action="store_true")
    options = parser.parse_args(argv)
    if options.verb != "show":
        print(f"Unknown command verb '{options.verb}'.", file=sys.stderr)
        return 1
    wanted = [name for names in options.property for name in names.split(",") if name]
    sys.stdout.write(show(properties(NodeSettings.load(), time.time()), wanted, value_only=options.value))
    return 0
