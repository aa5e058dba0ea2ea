"""Steps that remove a QDevice and set it up again. Its votes are valid for only one number of nodes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pvefleet.cluster import cluster_health, removal
from pvefleet.cluster.detached_tasks import idle, not_failed
from pvefleet.cluster.qdevice import votes_everywhere
from pvefleet.cluster.standing_checks import in_cluster
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command, Step
from pvefleet.facts.detached import TASKS

TASK = "qdevice"
"""Name of the detached task that sets up the QDevice."""
REMOVE_SECONDS = 90.0
"""Timeout of the removal, which stops the daemon over SSH on one node after another."""
_SETUP_SECONDS = 300.0
"""Timeout of the setup, which creates keys and certificates over SSH on one node after another: 9 s for four nodes."""

_ABLE = f"""\
set -u
refuse() {{ echo "$1"; exit {REFUSED}; }}
command -v corosync-qdevice-net-certutil >/dev/null ||
  refuse "a required package is missing on this node: apt install corosync-qdevice"
[ -z "$1" ] || said=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$1" true 2>&1 </dev/null) ||
  refuse "non-interactive SSH login from this node to root@$1 failed: $said"
"""


def able(through: str, nodes: Sequence[str], host: str) -> tuple[Command, ...]:
    """Return the commands that refuse unless all *nodes* have corosync-qdevice and *through* can log in to *host*."""

    def precheck(node: str, server: str) -> Command:
        note = "check that corosync-qdevice is installed" + (f"; ssh -o BatchMode=yes {server} true" if server else "")
        return Command(node, ("/bin/sh", "-c", _ABLE, "pvefleet-able", server), 20.0, note=note, may_refuse=True)

    return (precheck(through, host), *(precheck(node, "") for node in nodes if node != through))


def drop_qdevice_step(
    through: str,
    members: tuple[str, ...],
    *,
    within: float,
    title: str = "remove the QDevice, which was set up for a different number of nodes",
) -> Step:
    """Return the step that removes the QDevice from every node and from corosync.conf.

    *members* must be all nodes in the nodelist: ``pvecm`` refuses unless all of them are online.
    """
    return Step(
        id="qdevice/remove",
        title=title,
        gate=(partial(removal.whole_cluster, names=members),),
        act=(Command(through, ("pvecm", "qdevice", "remove"), REMOVE_SECONDS),),
        done=(partial(removal.no_device, staying=members),),
        settled=(partial(removal.well, staying=members),),
        timeout=within,
    )


def restore_qdevice_step(through: str, host: str, *, within: float) -> Step:
    """Return the step that sets up the QDevice again. It must vote at most *within* seconds after the command ends."""
    return Step(
        id="qdevice/setup",
        title=f"set up the QDevice on {host} again",
        reads=frozenset({TASKS}),
        gate=(
            partial(in_cluster, check=cluster_health.all_nodes_are_members),
            partial(in_cluster, check=cluster_health.one_config),
            partial(idle, node=through, task=TASK),
        ),
        allow_cached_facts=True,
        act=(detached.start(through, TASK, ("pvecm", "qdevice", "setup", host), seconds=_SETUP_SECONDS),),
        done=(partial(in_cluster, check=votes_everywhere),),
        settled=(partial(not_failed, node=through, task=TASK),),
        watch=(detached.ended(through, TASK),),
        timeout=_SETUP_SECONDS + within,
    )
