"""Compare `fab cluster.restart-corosync` with its lower bound: the sum of the nodes' individual recovery times."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.plan import Plan
from benchmarks.report import Comparison, Results, Row, Table
from benchmarks.sampling import Sample
from lab.client import Lab
from parsers import corosync_conf
from pvefleet.features.corosync.restart_corosync import RestartCorosync, RestartPremise
from pvefleet.model.quorum.timers import configured_timers, derive_timeouts

_TASK = "cluster.restart-corosync"
_TIMEOUT = 1200.0
_RECOVERY_TIMEOUT = 60.0
_CHECK_HEALTH = (
    '[ "$(corosync-quorumtool -s | sed -n "s/^Total votes: *//p")" = "$1" ] && '
    '[ "$(corosync-cfgtool -s | grep -c ":[[:space:]]*connected$")" = "$2" ] && '
    '[ "$(stat -c %A /etc/pve/local)" = lrwxr-xr-x ]'
)
"""Succeeds on a node if all nodes are members, all links are connected, and /etc/pve is writable."""


def measure(lab: Lab, _directory: Path, plan: Plan) -> Results:
    """Alternate between restarting corosync manually, node by node, and a rolling restart with pvefleet."""
    size = len(lab.names)
    command = _fab(lab, "--yes")
    stable_seconds, deadline = _required_stable_seconds(lab), time.monotonic() + plan.budget
    manual_times, tool_times = list[float](), list[float]()
    while not tool_times or (len(tool_times) < plan.rounds and time.monotonic() < deadline):
        plan.report(f"restarts on {size} nodes, round {len(tool_times) + 1}")
        manual_times.append(sum(_time_manual_restart(lab, name) for name in lab.names))
        _wait_for_prechecks(lab)
        tool_times.append(run(command, seconds=_TIMEOUT).seconds)
    manual, pvefleet = Sample(tuple(manual_times)), Sample(tuple(tool_times))
    rows = [
        Row("the sum of the individual restarts", manual, "systemctl restart"),
        Row("required stable time between nodes", Sample((stable_seconds,)), ""),
        Row(f"fab {_TASK}", pvefleet, command.command_line),
    ]
    with_stable_time = Sample(tuple(seconds + stable_seconds for seconds in manual_times))
    baseline = Row("the individual restarts plus the required stable time", with_stable_time, "")
    comparison = Comparison(f"rolling restart of corosync on {size} nodes", pvefleet, baseline)
    return Results((Table(f"Rolling restart of {size} nodes", rows),), (comparison,) if size == min(plan.sizes) else ())


def _fab(lab: Lab, flag: str) -> Command:
    variables = {"PVEFLEET_HOSTS": str(lab.hosts_toml)}
    return Command(f"fab {_TASK} {flag}", [tool("fab"), _TASK, flag], variables=variables)


def _wait_for_prechecks(lab: Lab) -> None:
    """Wait until pvefleet's pre-checks pass again after the manual restarts.

    Raises:
        BenchError: the pre-checks still fail after the timeout.
    """
    deadline = time.monotonic() + _RECOVERY_TIMEOUT
    while True:
        try:
            run(_fab(lab, "--plan"), seconds=_RECOVERY_TIMEOUT)
        except BenchError:
            if time.monotonic() > deadline:
                raise
        else:
            return


def _time_manual_restart(lab: Lab, name: str) -> float:
    """Restart corosync on one node, and return the seconds until every node reports a healthy cluster."""
    began = time.monotonic()
    status, _, err = lab.exec(name, ["systemctl", "restart", "corosync"], timeout=_RECOVERY_TIMEOUT)
    if status:
        raise BenchError(f"cannot restart corosync on {name}: {err.decode(errors='replace').strip()}")
    size, links = len(lab.names), (len(lab.names) - 1) * _links(lab)
    with ThreadPoolExecutor(size) as pool:
        while not all(pool.map(lambda node: _is_healthy(lab, node, size, links), lab.names)):
            if time.monotonic() - began > _RECOVERY_TIMEOUT:
                raise BenchError(f"the cluster did not recover after corosync was restarted on {name}")
    return time.monotonic() - began


def _is_healthy(lab: Lab, name: str, votes: int, links: int) -> bool:
    return (
        lab.exec(name, ["/bin/sh", "-c", _CHECK_HEALTH, "bench", str(votes), str(links)], timeout=_RECOVERY_TIMEOUT)[0]
        == 0
    )


def _links(lab: Lab) -> int:
    return min(len(node.addresses) for node in _conf(lab).nodes)


def _required_stable_seconds(lab: Lab) -> float:
    premise = RestartPremise(
        lab.names, dict.fromkeys(lab.names, ""), (), derive_timeouts(configured_timers(_conf(lab)))
    )
    return sum(step.stable_for for lane in RestartCorosync().lanes(premise) for step in lane.steps)


def _conf(lab: Lab) -> corosync_conf.CorosyncConf:
    return corosync_conf.read(lab.exec(lab.names[0], ["cat", "/etc/pve/corosync.conf"])[1].decode())
