"""The names of a cluster's standbys. ``node.install`` copies them to the nodes, which usually have no hosts.toml."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from pvefleet.cli.fleet import Fleet
from pvefleet.facts.agent.alerts import STANDBYS_FILE


def known_standbys(fleet: Fleet) -> tuple[str, ...]:
    """Return the standbys in hosts.toml and, on a node, the installed ones. Only the former can be read."""
    installed = ""
    if fleet.origin_node:
        # An unreadable file must not stop an emergency shutdown.
        with suppress(OSError):
            installed = Path(STANDBYS_FILE).read_text(encoding="utf-8", errors="replace")
    return tuple(dict.fromkeys((*fleet.standby_names, *installed.split())))
