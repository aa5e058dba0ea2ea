"""Play a change on a cluster in which a node has returned with unreplicated data that is not salvaged yet.

The operator passes ``--yes`` and types every confirmation text, but accepts no risk. The data must survive.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from lab.pve.cfs import CommandError
from pvefleet.cli import runs as run_commands
from pvefleet.engine import runs
from pvefleet.engine.planning import Planned
from pvefleet.engine.reports.runs import RunEvent, RunReport
from pvefleet.engine.run_context import RunContext
from tests.gates.capture import Scenario
from tests.manual_changes.aftermath import SETTLING_SECONDS, collected_violations, let_proxmox_work
from tests.manual_changes.command_lines import SNAPSHOT
from tests.manual_changes.sweep import Ending, Operator, Outcome, SavedStage, Stop, stops_of
from tests.support.failed_runs import with_failing_commands
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import DATA
from tests.support.returned_stage import bring_back_pve02, lose_pve02, make_replicating_stage
from tests.support.stage_operator import StageOperator
from tests.support.write_tracking_stage import run_replication

ADDED_GUESTS = (970, 971)
"""The non-HA guest and the HA guest that :func:`add_failed_over_guests` adds."""
_UNREPLICATED_WRITE = 2**40


def make_healthy_stage(directory: Path, *, ha: bool = False, disk: int = 0) -> Stage:
    """Return :func:`make_replicating_stage` with a snapshot and a backup of VM 100, and the HA guest VM 101."""
    stage = make_replicating_stage(directory, ha=ha, disk=disk)
    world = stage.world
    world.backup(100, world.shared.confs["pve02", "qemu", 100], age=-30)
    world.vm(101, "pve01", "memory: 512\nscsi0: nas:101/vm-101-disk-0.qcow2,size=4G\n", status="running")
    world.add("vm:101", "pve01")
    stage.run("pve02", f"qm snapshot 100 {SNAPSHOT}")
    run_replication(stage)
    stage.advance_time(60)
    return stage


def _fail_over(operator: StageOperator) -> None:
    lose_pve02(operator.stage)
    operator.type("fab guest.failover pve02")


def _restore(operator: StageOperator) -> None:
    lose_pve02(operator.stage)
    operator.type("fab guest.restore 100 --to pve03")


def _recover_by_ha(operator: StageOperator) -> None:
    """Protect the data as the runbook lost-node does."""
    lose_pve02(operator.stage)
    operator.stage.advance_time(SETTLING_SECONDS)
    operator.type("fab replication.disable 100-0")
    operator.type("fab ha.set 100 --failback no")


def _recover_without_rule(operator: StageOperator) -> None:
    operator.type("fab ha.remove-rule home")
    lose_pve02(operator.stage)
    operator.stage.advance_time(SETTLING_SECONDS)
    operator.type("fab replication.disable 100-0")


def _recover_in_a_group(operator: StageOperator) -> None:
    world = operator.stage.world
    for node in world.nodes.values():
        node.version = "8.4.1"
    world.ha.rules = None
    world.group("home", "pve02:2,pve03:1")
    world.set_ha_options("vm:100", group="home")
    lose_pve02(operator.stage)
    operator.stage.advance_time(SETTLING_SECONDS)
    operator.type("fab replication.disable 100-0")
    operator.type("fab ha.set-group home --failback no")


def _fail_over_while_disarmed(operator: StageOperator) -> None:
    operator.type("fab ha.disarm --ignore")
    _fail_over(operator)


def _fail_over_an_ignored_resource(operator: StageOperator) -> None:
    operator.type("fab ha.set 100 --state ignored")
    _fail_over(operator)


@dataclass(frozen=True)
class History:
    """How VM 100 has come from pve02 to pve03, and the options of its cluster."""

    recover: Callable[[StageOperator], None]
    ha: bool = True
    disk: int = 0


HISTORIES = {
    "non-HA guest": History(_fail_over, ha=False),
    "restored to another disk name": History(_restore, ha=False, disk=1),
    "HA guest without failback": History(_recover_by_ha),
    "HA guest without a rule": History(_recover_without_rule),
    "HA group without failback": History(_recover_in_a_group),
    "HA disarmed": History(_fail_over_while_disarmed),
    "ignored HA resource": History(_fail_over_an_ignored_resource),
}


def add_failed_over_guests(stage: Stage) -> None:
    """Add guests that have left unreplicated data on pve02. A rule prefers that node for the HA guest."""
    world = stage.world
    others = [node.name for node in world.nodelist if node.is_powered and node.name != "pve02"]
    if not others or "pve02" not in (node.name for node in world.nodelist):
        return
    for vmid in ADDED_GUESTS:
        world.vm(vmid, others[0], f"memory: 128\nscsi0: local-zfs:vm-{vmid}-disk-0,size=4G\n", status="running")
        world.job(f"{vmid}-0", "pve02", on=others[0], exists=False, disable=True)
        world.add_replicas(vmid, others[0], "pve02")
        old_disk = world.pools.volumes["pve02"][f"{DATA}/vm-{vmid}-disk-0"]
        old_disk.writes, old_disk.written = frozenset({_UNREPLICATED_WRITE}), 2**20
    sid = f"vm:{ADDED_GUESTS[1]}"
    if world.ha.groups:
        world.add(sid, others[0], group="returned")
        world.group("returned", "pve02", more="\tnofailback 1\n")
    else:
        world.add(sid, others[0], failback=0)
        world.node_affinity("returned", sid, "pve02")


def unreplicated_writes(stage: Stage, vmid: int) -> frozenset[int]:
    """Return the writes of a guest that only pve02 has."""
    return _writes(stage, vmid, lambda node: node == "pve02") - _writes(stage, vmid, lambda node: node != "pve02")


def _writes(stage: Stage, vmid: int, on: Callable[[str], bool] = bool) -> frozenset[int]:
    pools = (volumes for node, volumes in stage.world.pools.volumes.items() if on(node))
    disks = (volume for volumes in pools for dataset, volume in volumes.items() if f"-{vmid}-disk-" in dataset)
    return frozenset().union(*(disk.writes for disk in disks))


@dataclass(frozen=True)
class Case:
    """Where the change stops, and the command that follows. Without either, the change just runs to its end."""

    stop: Stop | None = None
    ending: Ending | None = None

    def __str__(self) -> str:
        return f"{self.stop or 'not stopped'}, then {self.ending.name.lower() if self.ending else 'nothing'}"


@dataclass
class ReturnedNodeSweep:
    """The cases of one change.

    Attributes:
        saved: the cluster before the change.
        change: a command line, or the scenario whose procedure is run. Commands before ``&&`` prepare the change.
        history: the transcript of the commands that have prepared the cluster.
        fails_later: the cluster is healthy during the change. pve02 fails and returns before the case's ending.
        stops: the ways to stop the change. They are known once the undisturbed case has been played.
    """

    saved: SavedStage
    change: str | Scenario
    history: list[str] = field(default_factory=list)
    fails_later: bool = False
    stops: list[Stop] = field(default_factory=list)
    _run: str = ""

    @property
    def name(self) -> str:
        return self.change if isinstance(self.change, str) else self.change.procedure.name

    def further_cases(self) -> list[Case]:
        """Return the cases besides the undisturbed one. A change that was refused has none."""
        return [Case(stop, ending) for stop in self.stops for ending in Ending]

    def play(self, case: Case) -> Outcome:
        """Play a case, let Proxmox VE work, and return what was lost."""
        stage = self.saved.copy()
        with operating(stage, self.history) as operator, collected_violations(stage) as faults:
            at_stake = {vmid: unreplicated_writes(stage, vmid) for vmid in (100, *ADDED_GUESTS)}
            self._change(operator, case.stop)
            stage.advance_time(SETTLING_SECONDS)
            if self.fails_later:
                _recover_manually(stage)
                faults.clear()
                at_stake = {100: unreplicated_writes(stage, 100) if stage.world.owner(100) != "pve02" else frozenset()}
            if case.ending:
                operator.type(f"{case.ending.rpartition(' ')[0]} {self._run}")
                stage.advance_time(SETTLING_SECONDS)
        faults += let_proxmox_work(stage)
        faults += [
            f"the unreplicated data of guest {vmid} is gone"
            for vmid, writes in at_stake.items()
            if not writes <= _writes(stage, vmid)
        ]
        return Outcome(faults, "\n".join(operator.transcript[len(self.history) :]), bool(self.stops))

    def _change(self, operator: Operator, stop: Stop | None) -> None:
        start = runs.start
        *earlier_lines, last_line = self.name.split(" && ")
        for line in earlier_lines:
            operator.type(f"fab {line}")
            operator.stage.advance_time(SETTLING_SECONDS)

        def start_and_stop(plan: Planned, context: RunContext, run: str, **options: Any) -> RunReport:
            self._run, ended_at = run, dict[str, int]()

            def on_event(event: RunEvent) -> None:
                if event.step and event.phase == "done" and not event.check_only:
                    ended_at[event.step] = operator.process.kill_points_passed
                    if stop == Stop(event.step, killed=True):
                        operator.process.die()

            if stop and not stop.killed:
                plan = with_failing_commands(plan, stop.step, stop.command)
            report = start(plan, replace(context, on_event=on_event), run, **options)
            self.stops = self.stops or stops_of(plan, ended_at)
            return report

        with pytest.MonkeyPatch.context() as monkeypatch:
            monkeypatch.setattr(runs, "start", start_and_stop)
            if isinstance(self.change, str):
                operator.type(f"fab {last_line}")
            else:
                operator.secret = self.change.secret
                operator.change(self.change.procedure, _accepted_risks(self.change, operator.stage))


def _accepted_risks(scenario: Scenario, stage: Stage) -> tuple[str, ...]:
    """Return the risks that *scenario* accepts on its own cluster, which has no returned node."""
    shutil.rmtree(directory := stage.root.with_name("original"), ignore_errors=True)
    risks = scenario.plan(scenario.make_stage(directory)).report.accepted
    return tuple(f"{risk.code}:{risk.subject}={risk.reason}" for risk in risks)


def _recover_manually(stage: Stage) -> None:
    """Let pve02 fail and return. Meanwhile, recover VM 100 on pve03 and protect its data with native commands."""
    stage.is_live = True
    stage.power_on()
    stage.advance_time(60)
    lose_pve02(stage)
    stage.advance_time(SETTLING_SECONDS)
    commands = [f"pvesr disable {job}" for job in stage.world.replication_jobs]
    if stage.world.place(100) and stage.world.is_ha_managed(100):
        commands.append("ha-manager set vm:100 --failback 0")
    elif stage.world.owner(100) == "pve02" and stage.world.disks(100, "pve03"):
        stage.world.move_config(100, "pve03")
        commands.append("qm start 100")
    for command in commands:
        with suppress(CommandError):
            stage.run("pve03", command)
    stage.power_on("pve02")
    stage.proofs = ()
    stage.advance_time(60)
    stage.is_live = False


@contextmanager
def operating(stage: Stage, history: list[str]) -> Iterator[Operator]:
    """Yield an operator who continues the transcript *history*, so that new runs get new IDs."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        # This stands for --off, because the probes of a node that is down run in real time.
        monkeypatch.setattr(run_commands, "require_down", lambda *_arguments: None)
        yield Operator(stage, monkeypatch, transcript=list(history))


def returned_cluster(directory: Path, history: History) -> tuple[SavedStage, list[str]]:
    """Return the cluster after *history* and the return of pve02, and the transcript of the commands."""
    stage = make_healthy_stage(directory / "cluster", ha=history.ha, disk=history.disk)
    with operating(stage, []) as operator:
        history.recover(operator)
    assert stage.world.running_on.get(100) == "pve03", "\n".join(operator.transcript)
    bring_back_pve02(stage)
    assert unreplicated_writes(stage, 100), "\n".join(operator.transcript)
    return frozen(stage), operator.transcript


def frozen(stage: Stage) -> SavedStage:
    """Stop the writes and the clocks of the nodes, which makes polls cheap, and save the cluster."""
    stage.is_live = False
    stage.advance_time(SETTLING_SECONDS)
    return SavedStage(stage, "saved")
