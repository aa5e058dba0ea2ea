"""Read the records of emergency shutdowns from the nodes, and clear what such a run has left in the way of a start."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cluster_power.emergency.record import RECORDS, NewerFormat, NodeRecord, read_records
from pvefleet.core.errors import NotUnderstood
from pvefleet.core.remote_files import run_script
from pvefleet.engine.guard import BASE, CLUSTER_LOCK, SET_ENVIRONMENT
from pvefleet.fleet.fleet import Fleet

_SECONDS = 15.0
_READ = f'{SET_ENVIRONMENT}for run; do sed -s "" {BASE}/runs/"$run"/{RECORDS}/*.json; done 2>/dev/null\n'
_UNLOCK = f"""\
{SET_ENVIRONMENT}\
exec 9>>{BASE}/lock && flock -w 5 9 || exit
run= epoch=
[ ! -s {BASE}/lease ] || read -r run epoch _ <{BASE}/lease
for lease; do
  [ "$lease" != "$run/$epoch" ] || rm -f {BASE}/lease
done
owner=$(timeout 3 cat {CLUSTER_LOCK}/owner 2>/dev/null) && [ ! -s {BASE}/lease ] || exit 0
for lease; do
  [ "${{lease%/*}}" != "$owner" ] || {{ timeout 5 rm -f {CLUSTER_LOCK}/owner; timeout 5 rmdir {CLUSTER_LOCK}; }}
done
"""


def fetch_records(fleet: Fleet, runs: Sequence[str]) -> tuple[NodeRecord, ...]:
    """Return the records of these *runs* that the reachable nodes have, oldest run first."""
    outcomes = fleet.fan_out(
        lambda node: run_script(node, _READ, *runs, timeout=_SECONDS).text, nodes=fleet.nodes, seconds=_SECONDS
    )
    try:
        return read_records(line for outcome in outcomes for line in (outcome.value or "").splitlines())
    except NewerFormat as error:
        raise NotUnderstood(
            f"cannot read the record of run {error}: it was written by a newer version of pvefleet",
            hint="use the version of pvefleet that started the run",
        ) from error


def release_overridden_lock(fleet: Fleet, records: Sequence[NodeRecord]) -> None:
    """Remove what is left of an overridden lease: on nodes that were down, and in /etc/pve if there was no quorum.

    A run that has been resumed since has a higher epoch, and keeps its lease.
    """
    if leases := {f"{record.overridden_run}/{record.overridden_epoch}" for record in records if record.overridden_run}:
        fleet.fan_out(
            lambda node: run_script(node, _UNLOCK, *sorted(leases), timeout=_SECONDS),
            nodes=fleet.nodes,
            seconds=_SECONDS,
        )
