"""Steps that remove a QDevice and set it up again. Its votes are valid for only one number of nodes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.steps import ActionStep, Revert
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership import removal
from pvefleet.model import cluster_health
from pvefleet.model.quorum.qdevice import is_qdevice_voting
from pvefleet.model.runs.detached_tasks import is_not_running, not_failed
from pvefleet.model.verdict import Check, check_cluster_nodes

QDEVICE_TASK = "qdevice"
"""Name of the detached task that sets up the QDevice."""
REMOVE_TIMEOUT = 90.0
"""Timeout of the removal, which stops the daemon over SSH on one node after another."""
_SETUP_TIMEOUT = 300.0
"""Timeout of the setup, which creates keys and certificates over SSH on one node after another: 9 s for four nodes."""

_PRECHECK = f"""\
set -u
refuse() {{ echo "$1"; exit {REFUSED}; }}
command -v corosync-qdevice-net-certutil >/dev/null ||
  refuse "a required package is missing on this node: apt install corosync-qdevice"
[ -z "$1" ] || said=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$1" true 2>&1 </dev/null) ||
  refuse "non-interactive SSH login from this node to root@$1 failed: $said"
"""


def setup_precheck_commands(through: str, nodes: Sequence[str], host: str) -> tuple[Command, ...]:
    """Return the commands that refuse unless all *nodes* have corosync-qdevice and *through* can log in to *host*."""

    def precheck(node: str, server: str) -> Command:
        note = "check that corosync-qdevice is installed" + (f"; ssh -o BatchMode=yes {server} true" if server else "")
        return Command(node, ("/bin/sh", "-c", _PRECHECK, "pvefleet-able", server), 20.0, note=note, may_refuse=True)

    return (precheck(through, host), *(precheck(node, "") for node in nodes if node != through))


def remove_qdevice_step(
    through: str,
    members: tuple[str, ...],
    *,
    timeout: float,
    title: str = "remove the QDevice, which was set up for a different number of nodes",
    before: Sequence[Command] = (),
    revert: Revert | None = None,
) -> ActionStep:
    """Return the step that removes the QDevice from every node and from corosync.conf.

    *members* must be all nodes in the nodelist: ``pvecm`` refuses unless all of them are online. The commands
    *before* run first.
    """
    return ActionStep(
        id="qdevice/remove",
        title=title,
        gate=(partial(removal.is_whole_cluster_online, names=members),),
        act=(*before, Command(through, ("pvecm", "qdevice", "remove"), REMOVE_TIMEOUT)),
        gives_quorum=ReleasedStarts(),
        done=(partial(removal.is_qdevice_removed, staying=members),),
        settled=(partial(removal.are_remaining_nodes_healthy, staying=members),),
        timeout=timeout,
        expects=expected_findings.QDEVICE_CHANGE,
        revert=revert,
    )


def setup_qdevice_step(
    through: str,
    host: str,
    *,
    timeout: float,
    is_new: bool = False,
    total: int = 0,
    before: Sequence[Command] = (),
    settled: Sequence[Check] = (),
    revert: Revert | None = None,
) -> ActionStep:
    """Return the step that sets up the QDevice, which must vote at most *timeout* seconds after the command ends.

    Args:
        is_new: the cluster had no QDevice before the run.
        total: the new number of votes, for the title.
        before, settled: further commands that run first, and further checks.
    """
    counted = f" (new total: {total} votes)" if total else ""
    return ActionStep(
        id="qdevice/setup",
        title=f"set up the QDevice on {host}{'' if is_new else ' again'}{counted}",
        gate=(
            partial(check_cluster_nodes, check=cluster_health.all_nodes_are_members),
            partial(check_cluster_nodes, check=cluster_health.all_run_same_config),
            partial(is_not_running, node=through, task=QDEVICE_TASK),
        ),
        allow_cached_facts=True,
        act=(
            *before,
            detached.start(through, QDEVICE_TASK, ("pvecm", "qdevice", "setup", host), seconds=_SETUP_TIMEOUT),
        ),
        gives_quorum=ReleasedStarts(),
        done=(partial(check_cluster_nodes, check=is_qdevice_voting),),
        settled=(partial(not_failed, node=through, task=QDEVICE_TASK), *settled),
        watch=(detached.watch_task(through, QDEVICE_TASK),),
        timeout=_SETUP_TIMEOUT + timeout,
        expects=expected_findings.QDEVICE_CHANGE,
        revert=revert,
    )
