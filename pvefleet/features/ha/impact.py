"""The impact lines of HA procedures: which guests are started, shut down or moved. They appear next to the prompt."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.formatting import listed
from pvefleet.engine.reports.runs import GuestMove
from pvefleet.features.guests.steps.copy_estimate import estimate_copy
from pvefleet.features.guests.steps.downtime import LONG_SECONDS, restart_impact
from pvefleet.features.ha.forced_stop import shutdown_warning
from pvefleet.features.ha.rule_request import sid_of
from pvefleet.model.cluster import Cluster


def state_change_impact(*, starting: Sequence[str] = (), stopping: Sequence[str] = ()) -> tuple[str, ...]:
    """Return the impact of starting and stopping these HA resources."""
    lines = [f"HA starts {listed(starting)}"] if starting else []
    if stopping:
        lines += [f"HA shuts down {listed(stopping)}; downtime lasts until the next start", shutdown_warning(stopping)]
    return tuple(lines)


def move_impact(cluster: Cluster, moves: Sequence[GuestMove]) -> tuple[str, ...]:
    """Return the impact of the moves that follow a change of rules or groups."""
    guests = cluster.guests_by_vmid
    moving = [guests[move.guest] for move in moves if move.target and move.starts]
    targets = {move.guest: move.target for move in moves}
    copies = {
        guest.vmid: estimate_copy(cluster, guest, targets[guest.vmid]) for guest in moving if guest.type != "qemu"
    }
    long = {vmid: copy for vmid, copy in copies.items() if copy.downtime is None or copy.downtime >= LONG_SECONDS}
    templates = {
        "HA live-migrates {} without downtime": [guest for guest in moving if guest.type == "qemu"],
        "HA restarts {} on another node, with a short downtime": [guests[vmid] for vmid in copies if vmid not in long],
        "HA cannot move {} to a suitable node": [guests[move.guest] for move in moves if not move.target],
    }
    lines = (text.format(listed(list(map(sid_of, affected)))) for text, affected in templates.items() if affected)
    return (*lines, *restart_impact("", (guests[vmid] for vmid in long), long))
