"""Kill a run, capture the files that it leaves on the nodes, and install such files for a later version to resume."""

from __future__ import annotations

import json
import re
import shutil
from collections import Counter
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from pvefleet.cli.registry import procedure_class
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.journal import read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.reports.runs import RunReport
from tests.commands.record import Change
from tests.released.changes import CHANGES
from tests.support.in_memory.node import NOW
from tests.support.in_memory.process import Killed, Process
from tests.support.in_memory.stage import Stage
from tests.support.plans import facts_for

RUN = "20261121-032104-0001"


@dataclass(frozen=True)
class InterruptedRun:
    """The files that a killed run has left on its nodes.

    Attributes:
        step: the ID of the step that had started to act.
        nodes: file contents by node and by path below ``/var/lib/pvefleet``: the lease and the run directories.
    """

    step: str
    nodes: dict[str, dict[str, str]]

    @classmethod
    def read(cls, path: Path) -> InterruptedRun:
        """Load an interrupted run from a file that contains its :attr:`text`."""
        return cls(**json.loads(path.read_text()))

    @property
    def text(self) -> str:
        """The JSON text that is stored as a fixture."""
        return json.dumps(asdict(self), indent=1) + "\n"

    @property
    def header(self) -> str:
        """The run's header, which is the same on all of its nodes."""
        return next(text for files in self.nodes.values() for name, text in files.items() if name.endswith("/header"))

    @property
    def change(self) -> Change:
        """The scenario that was killed, with the options that the run was started with."""
        header = read_header(self.header)
        procedure = KnownRun(header, ()).options_as(procedure_class(header.procedure))
        return replace(CHANGES[header.procedure], procedure=procedure, at=self.step)


def plan_and_run(process: Process, change: Change) -> RunReport:
    """Plan a change, accept the risks that block it, and run it."""
    site = replace(process.run_context(), read_secret=lambda _name: change.typed.encode())
    facts = facts_for(change.procedure, site)
    first_plan = planning.plan(change.procedure, facts, ()).report
    risks = [
        finding
        for finding in first_plan.findings
        if finding.acceptable and f"{finding.code}:{finding.subject}" in first_plan.refusals
    ]
    plan = planning.plan(
        change.procedure, facts, [Accept(finding.code, finding.subject, "it may be") for finding in risks]
    )
    assert plan.report.refusals == ()
    return runs.start(plan, site, RUN, confirmed=plan.report.confirmation)


def run_until_killed(stage: Stage, change: Change) -> InterruptedRun:
    """Start a change, kill its process as soon as the step ``change.at`` has acted, and return the files it left."""
    started: list[str] = []

    def kill_if_step_acted(_kill_point: int) -> None:
        for journal in stage.root.glob("nodes/*/pvefleet/runs/*/journal"):
            entries = [json.loads(line) for line in journal.read_text().splitlines() if line]
            # Other nodes may store the intent before the step acts. Only the acting node stores a result.
            started.extend(entry["step"] for entry in entries if entry["phase"] == "result")
        started[:] = [step for step in started if step.startswith(change.at)]
        if started:
            process.die()

    process = stage.process("one", on_kill_point=kill_if_step_acted)
    with suppress(Killed):
        plan_and_run(process, change)
    assert started, f"no step {change.at} has started to act"
    nodes = {}
    for directory in sorted(stage.root.glob("nodes/*/pvefleet")):
        files = [directory / "lease", *sorted((directory / "runs").rglob("*"))]
        nodes[directory.parent.name] = {
            str(file.relative_to(directory)): file.read_text() for file in files if file.is_file()
        }
    return InterruptedRun(started[0], nodes)


def install_run_files(stage: Stage, interrupted: InterruptedRun) -> None:
    """Replace the leases and run directories on the nodes with those of *interrupted*."""
    for directory in stage.root.glob("nodes/*/pvefleet"):
        shutil.rmtree(directory / "runs", ignore_errors=True)
        (directory / "lease").unlink(missing_ok=True)
    for node, files in interrupted.nodes.items():
        for name, text in files.items():
            path = stage.root / "nodes" / node / "pvefleet" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)


def command_counts(stage: Stage) -> Counter[str]:
    """Count the native commands that were run. Ignore --with-conntrack-state, which older releases did not pass.

    A resume tests its logins and arms its revert timer again, so those commands do not count.
    """
    lines = (f"{node}: {line}".removesuffix(" --with-conntrack-state 1") for node, line in stage.commands_run)
    repeatable = re.compile(r"ssh .* true$|pvefleet-fallback|daemon-reload")
    return Counter(_normalize(stage, line) for line in lines if not repeatable.search(line))


def cluster_state(stage: Stage) -> str:
    """Return the current state of the cluster model as comparable text.

    A resume takes time, so each node's uptime and clock are replaced by the time of its boot.
    """

    def boot_time(times: re.Match[str]) -> str:
        return f"booted={round(float(times[2]) - float(times[1]), 2)}"

    return _normalize(stage, re.sub(r"uptime=([\d.]+), clock=(-?[\d.]+)", boot_time, stage.world.fingerprint))


def _normalize(stage: Stage, text: str) -> str:
    """Remove the parts of *text* that vary: timestamps, directories, temporary file names and memory addresses."""
    timestamp = rf"(?<!\d){str(NOW)[:5]}\d{{5}}(?!\d)"
    age_of_new_snapshot = r"(?<=, )-\d+\.0(?=\))"
    text = re.sub(r"[0-9A-F]{8}(:\w+:\d+:root@pam: )[0-9A-F]{8}", r"\1", text)  # The times of finished tasks.
    return re.sub(
        rf"{timestamp}|{age_of_new_snapshot}| at 0x[0-9a-f]+|\.\w{{6}}(?=[ /]|$)", "", text.replace(str(stage.root), "")
    )
