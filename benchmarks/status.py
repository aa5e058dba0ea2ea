"""Compare `fab cluster.status` with other tools that run its script on every node, and with the lower bound."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from math import inf
from pathlib import Path

from benchmarks.commands import BenchError, Command, run, tool
from benchmarks.dedicated_cpus import SCRIPT_SECONDS, replay_script_output
from benchmarks.labs import logins
from benchmarks.other_tools import OtherTools
from benchmarks.plan import Plan
from benchmarks.report import Comparison, Results, Row, Table, peak_memory
from benchmarks.sampling import Sample, run_alternately
from lab.client import Lab
from lab.errors import LabError
from pvefleet.facts.advice_needs import IN_FIRST_POLL
from pvefleet.facts.cluster import script_for_sections
from pvefleet.features.status.sections import STATUS_SECTIONS

_PVEFLEET = "fab cluster.status"
_REPORT_EXIT_CODES = frozenset({0, 4, 5})
"""The exit codes of a status that read the cluster, whatever its health."""
_SAME_SCRIPT = "All tools run the same script on every node. Only pvefleet also parses and evaluates the output."
_DEDICATED_CPUS = (
    f"As above, but each node waits {SCRIPT_SECONDS:g} s and replays the script's earlier output. "
    "This removes the nodes' "
    "competition for the host's cores. Logins, channels and data are real."
)
_TIMEOUT = 90.0
_FACTOR = 3
"""The comparisons in the summary are short and noisy, so they run this many times more often."""


def measure(lab: Lab, directory: Path, plan: Plan) -> Results:
    """Measure `fab cluster.status` and the other tools on one lab."""
    size = len(lab.names)
    plan.report(f"cluster.status on {size} nodes")
    script = status_script()
    other_tools = OtherTools(lab, directory, script)
    commands = {_PVEFLEET: _fab(lab, "cluster.status", "--json"), **other_tools.script()}
    rows = [*_rows(commands, plan.rounds, plan.budget), _lower_bound(lab, other_tools)]
    tables = [
        Table(f"Status of {size} nodes", rows, base=_PVEFLEET, remark=_SAME_SCRIPT),
        _login_table(lab, other_tools, plan),
    ]
    pair = {_PVEFLEET: commands[_PVEFLEET], "asyncssh running the same script": commands["asyncssh"]}
    compared, figures = {}, {}
    if size == min(plan.sizes):
        compared[f"`cluster.status` on {size} nodes"] = _rows(pair, plan.rounds * _FACTOR)
        compared["`cluster.status --replay`"] = _rows(_replay_and_import(lab, directory), plan.rounds * _FACTOR)
    if size == max(plan.sizes):
        figures[f"cluster.status on {size} nodes: peak memory"] = peak_memory(rows[0].sample)
    if size in (min(plan.sizes), max(plan.sizes)):
        label = f"{size} nodes with simulated dedicated CPUs"
        plan.report(f"cluster.status on {label}")
        with replay_script_output(lab, script):
            compared[f"`cluster.status` on {label}"] = dedicated = _rows(pair, plan.rounds * _FACTOR)
        tables.insert(1, Table(f"Status of {label}", dedicated, base=_PVEFLEET, remark=_DEDICATED_CPUS))
    plan.report(f"logins on {size} nodes")
    figures[f"cluster.status on {size} nodes: logins and commands per node"] = _count_logins(lab)
    return Results(tables, [Comparison(name, own.sample, other) for name, (own, other) in compared.items()], figures)


def status_script() -> bytes:
    """Return the script that `cluster.status` sends to a healthy node."""
    sections = {section for section in STATUS_SECTIONS if not section.is_deferred}
    return script_for_sections(*sections, *IN_FIRST_POLL).script.encode()


def _rows(commands: Mapping[str, Command], rounds: int, budget: float = inf) -> list[Row]:
    samples = run_alternately(commands, rounds=rounds, budget=budget)
    return [Row(name, samples[name], command.command_line) for name, command in commands.items()]


def _replay_and_import(lab: Lab, directory: Path) -> dict[str, Command]:
    recording, baseline = str(directory / "recording"), 'python -c "import fabric"'
    run(_fab(lab, "cluster.status", "--record", recording), seconds=_TIMEOUT)
    return {
        _PVEFLEET: _fab(lab, "cluster.status", "--replay", recording),
        f"`{baseline}`": Command(baseline, [sys.executable, "-c", "import fabric"]),
    }


def _fab(lab: Lab, *arguments: str) -> Command:
    hosts = {"PVEFLEET_HOSTS": str(lab.hosts_toml)}
    return Command(
        f"fab {' '.join(arguments)}", [tool("fab"), *arguments], variables=hosts, ok_exit_codes=_REPORT_EXIT_CODES
    )


def _lower_bound(lab: Lab, other_tools: OtherTools) -> Row:
    """Return the lower bound: the time of the slowest node when only that node is queried."""
    try:
        slowest = max((_time_single_node(other_tools, name) for name in lab.names), key=lambda sample: sample.median)
    except BenchError as error:
        slowest = Sample((), str(error))
    return Row("lower bound: one login and the slowest node's script", slowest, other_tools.alone("NODE").command_line)


def _time_single_node(other_tools: OtherTools, name: str) -> Sample:
    return Sample((run(other_tools.alone(name), seconds=_TIMEOUT).seconds,))


def _login_table(lab: Lab, other_tools: OtherTools, plan: Plan) -> Table:
    name = "fab cluster.exec"
    command_line = _fab(lab, "-H", "NODES", "cluster.exec", "--", "true").command_line
    pvefleet = _fab(lab, "-H", ",".join(lab.names), "cluster.exec", "--", "true")
    commands = {name: pvefleet, **other_tools.login()}
    samples = run_alternately(commands, rounds=plan.rounds, budget=plan.budget / 2)
    rows = [
        Row(label, samples[label], command_line if label == name else command.command_line)
        for label, command in commands.items()
    ]
    remark = "The cost of startup and logins alone."
    return Table(f"`true` on {len(lab.names)} nodes", rows, base=name, remark=remark)


def _count_logins(lab: Lab) -> str:
    """Return the number of logins and commands that one status causes on each node, as counted by sshd."""
    try:
        with logins(lab) as count:
            run(_fab(lab, "cluster.status", "--json"), seconds=_TIMEOUT)
            counted = count()
    except (BenchError, LabError) as error:
        return f"not measured: {error}"
    lowest, highest = min(counted), max(counted)
    return f"{lowest[0]} and {lowest[1]}" if lowest == highest else f"{lowest} to {highest}"
