"""`fab cluster.restart-corosync` against what no safe way can beat: each node's own time to be back in full."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Findings, Row, Table, at_most
from benchmarks.sampling import Sample
from lab.client import Lab
from parsers import corosync_conf
from pvefleet.cluster.timers import configured_timers, derive_timeouts
from pvefleet.corosync.restart_corosync import RestartCorosync, RestartPremise

_MOST = 1.3
_TASK = "cluster.restart-corosync"
_SECONDS = 1200.0
_BACK_SECONDS = 60.0
_WHOLE = (
    '[ "$(corosync-quorumtool -s | sed -n "s/^Total votes: *//p")" = "$1" ] && '
    '[ "$(corosync-cfgtool -s | grep -c ":[[:space:]]*connected$")" = "$2" ] && '
    '[ "$(stat -c %A /etc/pve/local)" = lrwxr-xr-x ]'
)
"""Is everyone a member, every link connected, and /etc/pve writable, by one node's own view?"""


def measure(lab: Lab, _folder: Path, plan: Plan) -> Findings:
    """Restart corosync on every node by hand, one after the other, and then all of them as the tool does; in turns."""
    size = len(lab.names)
    command = _fab(lab, "--yes")
    settling, end = _settling(lab), time.monotonic() + plan.budget
    limits, wholes = list[float](), list[float]()
    while not wholes or (len(wholes) < plan.rounds and time.monotonic() < end):
        plan.report(f"restarts on {size} nodes, round {len(wholes) + 1}")
        limits.append(sum(_bare(lab, name) for name in lab.names))
        _until_it_would_run(lab)
        wholes.append(run(command, seconds=_SECONDS).seconds)
    limit, whole = Sample(tuple(limits)), Sample(tuple(wholes))
    rows = [
        Row("baseline: the sum of the individual restarts", limit, "systemctl restart"),
        Row("required stable time between nodes", Sample((settling,)), ""),
        Row(f"fab {_TASK}", whole, command.shown),
    ]
    text = f"{size} nodes: a rolling restart at most {_MOST:g} times the nodes' own, plus the settle times"
    goal = at_most(text, (whole.median - settling) / limit.median, _MOST)
    return Findings((Table(f"Rolling restart of {size} nodes", rows),), (goal,))


def _fab(lab: Lab, flag: str) -> Command:
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml)}
    return Command(f"fab {_TASK} {flag}", [tool("fab"), _TASK, flag], variables=variables)


def _until_it_would_run(lab: Lab) -> None:
    """Wait until the cluster is well by the tool's own checks, after what was just done to it by hand.

    Raises:
        BenchError: it does not become so.
    """
    end = time.monotonic() + _BACK_SECONDS
    while True:
        try:
            run(_fab(lab, "--plan"), seconds=_BACK_SECONDS)
        except BenchError:
            if time.monotonic() > end:
                raise
        else:
            return


def _bare(lab: Lab, name: str) -> float:
    """Restart one and return the seconds until every node sees everything well again."""
    began = time.monotonic()
    status, _, err = lab.exec(name, ["systemctl", "restart", "corosync"], timeout=_BACK_SECONDS)
    if status:
        raise BenchError(f"corosync on {name} does not restart: {err.decode(errors='replace').strip()}")
    size, links = len(lab.names), (len(lab.names) - 1) * _links(lab)
    with ThreadPoolExecutor(size) as pool:
        while not all(pool.map(lambda one: _whole(lab, one, size, links), lab.names)):
            if time.monotonic() - began > _BACK_SECONDS:
                raise BenchError(f"{name} did not come back")
    return time.monotonic() - began


def _whole(lab: Lab, name: str, votes: int, links: int) -> bool:
    return lab.exec(name, ["/bin/sh", "-c", _WHOLE, "whole", str(votes), str(links)], timeout=_BACK_SECONDS)[0] == 0


def _links(lab: Lab) -> int:
    return min(len(node.addresses) for node in _conf(lab).nodes)


def _settling(lab: Lab) -> float:
    premise = RestartPremise(
        lab.names, dict.fromkeys(lab.names, ""), (), derive_timeouts(configured_timers(_conf(lab)))
    )
    return sum(step.stable_for for lane in RestartCorosync().lanes(premise) for step in lane.steps)


def _conf(lab: Lab) -> corosync_conf.CorosyncConf:
    return corosync_conf.read(lab.exec(lab.names[0], ["cat", "/etc/pve/corosync.conf"])[1].decode())
