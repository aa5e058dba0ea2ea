"""Compare `fab cluster.status` with other tools that run its script on every node, and with the lower bound."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.dedicated_cpus import SCRIPT_SECONDS, replay_script_output
from benchmarks.labs import logins
from benchmarks.plan import Plan
from benchmarks.report import Findings, Goal, Row, Table, at_least, at_most, ratio
from benchmarks.rivals import Rivals
from benchmarks.sampling import Sample, run_alternately
from lab.client import Lab
from lab.errors import LabError

_OURS = "fab cluster.status"
_REPORT_EXIT_CODES = frozenset({0, 4, 5})
"""The exit codes of a status that read the cluster, whatever its health."""
_GOAL_NODES = 32
"""The lab size at which the goals for speed and memory are checked."""
_MAX_MIB = 120.0
_SAME_SCRIPT = "All tools run the same script on every node. Only pvefleet also parses and evaluates the output."
_DEDICATED_CPUS = (
    f"As above, but each node waits {SCRIPT_SECONDS:g} s and replays the script's earlier output. "
    "This removes the nodes' "
    "competition for the host's cores. Logins, channels and data are real."
)
_TIMEOUT = 90.0


def measure(lab: Lab, directory: Path, plan: Plan) -> Findings:
    """Measure `fab cluster.status` and the other tools on one lab."""
    size = len(lab.names)
    plan.report(f"cluster.status on {size} nodes")
    script = _script()
    rivals = Rivals(lab, directory, script)
    status, peak = _compare_tools(lab, rivals, plan)
    rows = [*status, _lower_bound(lab, rivals)]
    tables = [Table(f"Status of {size} nodes", rows, base=_OURS, remark=_SAME_SCRIPT), _login_table(lab, rivals, plan)]
    compared = [(f"{size} nodes", status)]
    if size == max(plan.sizes):
        label = f"{size} nodes with simulated dedicated CPUs"
        plan.report(f"cluster.status on {label}")
        with replay_script_output(lab, script):
            dedicated, _ = _compare_tools(lab, rivals, plan)
        tables.insert(1, Table(f"Status of {label}", dedicated, base=_OURS, remark=_DEDICATED_CPUS))
        compared.append((label, dedicated))
    plan.report(f"logins on {size} nodes")
    goals = [_single_login_goal(lab)]
    if size == _GOAL_NODES:
        goals += [goal for case, samples in compared for goal in _goals(case, samples)]
        text = f"{size} nodes: the status takes at most {_MAX_MIB:g} MiB"
        goals.append(at_most(text, peak, _MAX_MIB, " MiB", figure=f"cluster.status on {size} nodes: peak memory"))
    return Findings(tuple(tables), tuple(goals))


def _script() -> bytes:
    from pvefleet.facts.cluster import script_for_sections
    from pvefleet.facts.guests import GUESTS
    from pvefleet.facts.ha import HA
    from pvefleet.facts.replication import REPLICATION

    return script_for_sections(GUESTS, HA, REPLICATION).script.encode()


def _fab(lab: Lab, *arguments: str) -> Command:
    hosts = {"PVEFLEET_HOSTS": str(lab.hosts_toml)}
    return Command(f"fab {' '.join(arguments)}", [tool("fab"), *arguments], variables=hosts, good=_REPORT_EXIT_CODES)


def _compare_tools(lab: Lab, rivals: Rivals, plan: Plan) -> tuple[list[Row], float | None]:
    """Return a row for `fab cluster.status` and for each other tool, and pvefleet's peak memory in MiB."""
    commands = {_OURS: _fab(lab, "cluster.status", "--json"), **rivals.script()}
    samples = run_alternately(commands, rounds=plan.rounds, budget=plan.budget)
    rows = [Row(name, samples[name], command.shown) for name, command in commands.items()]
    return rows, samples[_OURS].peak_mib if samples[_OURS].values else None


def _lower_bound(lab: Lab, rivals: Rivals) -> Row:
    """Return the lower bound: the time of the slowest node when only that node is queried."""
    try:
        slowest = max((_time_single_node(rivals, name) for name in lab.names), key=lambda sample: sample.median)
    except BenchError as error:
        slowest = Sample((), str(error))
    return Row("lower bound: one login and the slowest node's script", slowest, rivals.alone("NODE").shown)


def _time_single_node(rivals: Rivals, name: str) -> Sample:
    return Sample((run(rivals.alone(name), seconds=_TIMEOUT).seconds,))


def _login_table(lab: Lab, rivals: Rivals, plan: Plan) -> Table:
    name = "fab cluster.exec"
    shown = _fab(lab, "-H", "NODES", "cluster.exec", "--", "true").shown
    ours = _fab(lab, "-H", ",".join(lab.names), "cluster.exec", "--", "true")
    commands = {name: ours, **rivals.login()}
    samples = run_alternately(commands, rounds=plan.rounds, budget=plan.budget / 2)
    rows = [
        Row(label, samples[label], shown if label == name else command.shown) for label, command in commands.items()
    ]
    remark = "The cost of startup and logins alone."
    return Table(f"`true` on {len(lab.names)} nodes", rows, base=name, remark=remark)


def _goals(label: str, rows: Sequence[Row]) -> list[Goal]:
    samples = {row.what: row.sample for row in rows}
    ours = samples[_OURS]
    return [
        at_most(f"{label}: at most 1.2 times asyncssh", ratio(ours, samples["asyncssh"]), 1.2),
        at_least(f"{label}: at least 3 times as fast as clush", ratio(samples["clush"], ours), 3),
        at_least(f"{label}: at least 8 times as fast as the ssh loop", ratio(samples["ssh loop"], ours), 8),
        at_least(f"{label}: at least 10 times as fast as ansible", ratio(samples["ansible"], ours), 10),
    ]


def _single_login_goal(lab: Lab) -> Goal:
    """Return the goal that one status makes one login and runs one command per node, as counted by sshd."""
    text = f"{len(lab.names)} nodes, {lab.spec.guests} guests: one login and one command per node, counted by sshd"
    figure = f"cluster.status on {len(lab.names)} nodes: logins and commands per node"
    try:
        with logins(lab) as count:
            run(_fab(lab, "cluster.status", "--json"), seconds=_TIMEOUT)
            counted = count()
    except (BenchError, LabError) as error:
        return Goal(text, f"not measured: {error}", met=False, figure=figure)
    lowest, highest = min(counted), max(counted)
    value = f"{lowest[0]} and {lowest[1]}" if lowest == highest else f"{lowest} to {highest}"
    return Goal(text, value, met=set(counted) == {(1, 1)}, figure=figure)
