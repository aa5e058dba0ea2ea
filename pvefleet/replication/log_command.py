"""``replication.log``: read the log of each job's last run from the node that ran it."""

from __future__ import annotations

from pvefleet.cluster.replication_report import ReplicationLogReport
from pvefleet.core.node import CommandResult, Node
from pvefleet.facts import recording
from pvefleet.facts.replication import REPLICATION
from pvefleet.fleet.fleet import Fleet
from pvefleet.replication.status_and_list import log_owner, replication_log

_LOG_DIR = "/var/log/pve/replicate"
_MAX_BYTES = 4_000_000
"""Maximum number of bytes read from the end of a log. Only a sync that takes days writes a longer one."""
_TIMEOUT = 20.0


def read_log(fleet: Fleet, job: str) -> ReplicationLogReport:
    """Return the last lines of every job's log, or the complete log of the job given with ``--job``."""
    facts = fleet.facts(REPLICATION)
    owner = log_owner(facts, job) if job else None
    log = _read_full_log(fleet, owner, job) if owner else None
    return replication_log(
        facts, job=job, full_log=None if log is None else log.decode("utf-8", "replace").splitlines()
    )


def _read_full_log(fleet: Fleet, owner: str, job: str) -> bytes | None:
    source = f"replication-log-{job}"
    if fleet.replay is not None:
        return recording.added_output(fleet.replay, owner, source)
    holders = [node for node in fleet.nodes if node.name == owner]
    if not holders:
        return None

    def work(node: Node) -> CommandResult:
        # The file name was found in a node's log directory or in replication.cfg; it is never unchecked user input.
        return node.run(("tail", "-c", str(_MAX_BYTES), f"{_LOG_DIR}/{job}"), timeout=_TIMEOUT)

    result = fleet.fan_out(work, nodes=holders, seconds=_TIMEOUT)[0].value
    if result is None or result.exit != 0:
        return None
    if fleet.record is not None:
        recording.add_output(fleet.record, owner, source, result.stdout)
    return result.stdout
