"""Run a scenario in which a native command fails, and check that the advice leads to an acceptable state."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from lab.pve import guest_config
from lab.pve.ha import section
from lab.pve.replication import config as replication_config
from pvefleet.engine import journal_copies
from pvefleet.engine.commands import Command
from pvefleet.engine.planning import Planned
from pvefleet.engine.steps import ActionStep, Step
from tests.gates.capture import Scenario
from tests.support.native_faults import NativeFault, verb_of
from tests.support.native_leftovers import LEFTOVERS, Ending, Leftover
from tests.support.stage_operator import StageOperator

MAX_COMMANDS = 8
_TYPING_SECONDS = 100.0
"""The time between two commands. A node that has lost power is back by then."""

State = Mapping[str, object]


def leftovers_of(call: str) -> list[Leftover]:
    """Return every modelled failure of *call*, such as ``qm migrate 100``."""
    possible = (leftover for leftover in LEFTOVERS if not (leftover.vm_only and call.startswith("pct")))
    return [leftover for leftover in possible if verb_of(call) in leftover.verbs]


def find_leftover(call: str, ending: Ending, name: str) -> Leftover:
    """Return one of :func:`leftovers_of`."""
    return next(leftover for leftover in leftovers_of(call) if (leftover.ending, leftover.name) == (ending, name))


def with_failing_commands(plan: Planned, step_id: str, only: int | None = None) -> Planned:
    """Return *plan* with commands in one step that fail without any effect: all, or the one with the index *only*."""
    argv = ("/bin/sh", "-c", "echo injected failure; exit 255")

    def failing(step: Step) -> Step:
        if not isinstance(step, ActionStep):
            return step
        if only is None:
            nodes = dict.fromkeys(command.node for command in step.act)
            commands = tuple(Command(node, argv, 5.0) for node in nodes)
        else:
            commands = (*step.act[:only], replace(step.act[only], argv=argv), *step.act[only + 1 :])
        return replace(step, act=commands, remedy=None, timeout=min(step.timeout, 30.0))

    return replace(
        plan,
        lanes=tuple(
            replace(lane, steps=tuple(failing(step) if step.id == step_id else step for step in lane.steps))
            for lane in plan.lanes
        ),
    )


def cluster_state(stage: Any) -> State:
    """Return what matters to an operator, as single values. A value that does not exist has no key."""
    world = stage.world
    state: dict[str, object] = {
        f"{name} is a member": True for name in world.nodes if name not in world.standalone_nodes
    }
    state |= {f"{name} has a certificate": True for name, node in world.nodes.items() if node.has_certificate}
    for name, node in world.nodes.items():
        state |= {f"{vmid} also runs on {name}": True for vmid in node.unconfigured_vms}
    known = journal_copies.read_runs(stage.process("operator").run_context())
    state |= {f"run {run.header.id} is open": True for run in known.runs if not run.closed}
    for (name, kind, vmid), text in world.shared.confs.items():
        conf, statuses = guest_config.parse(text), world[name].vms if kind == "qemu" else world[name].containers
        state |= {f"{vmid} node": name, f"{vmid} status": statuses.get(vmid, "stopped")}
        state |= {f"{vmid} {key}": conf.options.get(key) for key in ("lock", "onboot", "memory")}
        state |= {f"{vmid} snapshot {key}": options.get("snapstate", "") for key, options in conf.snapshots.items()}
    jobs = replication_config.parse(world.cfg or "")
    state |= {f"job {name} is disabled": job.is_disabled for name, job in jobs.items()}
    state |= {f"{entry.id} HA": entry.options.get("state") for entry in section.parse(world.ha.resources).values()}
    state |= {f"{name} is in maintenance": True for name in world.ha.manager.get("node_request", ())}
    state["HA is disarmed"] = "disarm" in world.ha.manager
    return state


class FailedRun:
    """Runs *scenario*, and lets its first *call* end with *leftover*.

    Attributes:
        start: the state before the run.
        advice: the command that the run has advised.
    """

    def __init__(
        self, directory: Path, monkeypatch: pytest.MonkeyPatch, scenario: Scenario, call: str, leftover: Leftover
    ) -> None:
        self.scenario, self.stage = scenario, scenario.make_stage(directory / "failing")
        self.start, self.operator = cluster_state(self.stage), StageOperator(self.stage, monkeypatch)
        risks = scenario.plan(self.stage).report.accepted
        self.accept = tuple(f"{risk.code}:{risk.subject}={risk.reason}" for risk in risks)
        self.fault = NativeFault(self.stage, call, leftover, kill_pvefleet=lambda: self.operator.process.kill())
        self.advice = self.operator.change(scenario.procedure, self.accept)
        assert self.fault.was_triggered

    @property
    def transcript(self) -> str:
        return "\n".join(self.operator.transcript)

    def deviations(self, *acceptable: State) -> dict[str, object]:
        """Return the values of the cluster that no *acceptable* state has. A power cut may leave guests stopped."""
        state = cluster_state(self.stage)
        keys = {*state}.union(*acceptable) - {f"{vmid} status" for vmid in self.fault.lost_power}
        return {key: state.get(key) for key in keys if all(state.get(key) != other.get(key) for other in acceptable)}

    def follow_advice(self, *acceptable: State) -> list[str]:
        """Type the advised commands until there are no deviations, and return these commands."""
        typed: list[tuple[str, State]] = []
        command, listed = self.advice, self.operator.listed
        while True:
            self.stage.advance_time(_TYPING_SECONDS)
            if not (remaining := self.deviations(*acceptable)):
                return [line for line, _ in typed]
            command = command or (listed.pop(0) if listed else "")
            # The release of a lease that a node has kept through its outage is progress too.
            leases = journal_copies.read_runs(self.stage.process("operator").run_context()).leases
            state = {**cluster_state(self.stage), "leases": {lease.node for lease in leases}}
            attempt, history = (command, state), f"left: {remaining}\n{self.transcript}"
            assert command, f"no advice; {history}"
            assert attempt not in typed, f"a loop; {history}"
            assert len(typed) < MAX_COMMANDS, f"too many commands; {history}"
            typed.append(attempt)
            command = self.operator.type(command)
