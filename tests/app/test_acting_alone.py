"""One node that acts by itself: on its own guests, never on another node; and what its silence proves."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions, run_change
from pvefleet.app.on_node import single_node_fleet
from pvefleet.app.runs import list_runs, resume_run
from pvefleet.cluster.run import RunReport, RunState
from pvefleet.core.errors import NodeError, Refused, UnreachableReason
from pvefleet.core.evidence import WORKSTATION, Level, OperatorStatement, ProbeResult, ProbeSign, Proof
from pvefleet.core.node import VIA_LOCAL, CommandResult
from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.engine import planning, runs
from pvefleet.evidence.checks import evaluate_evidence
from pvefleet.evidence.evidence_record import build_evidence, probe_targets
from pvefleet.evidence.probe_types import Observations, ProbeRound
from pvefleet.facts.ha import HA
from pvefleet.facts.memberships import EVIDENCE
from pvefleet.fleet.fleet import Fleet
from pvefleet.snapshots.command import create, delete
from pvefleet.snapshots.create import CreateSnapshots
from tests.support.snapshot_stage import SnapshotStage, SnapshotWorld, staged
from tests.support.stage import Killed, StageNode
from tests.support.staged_fleet import fleet_on
from tests.support.world import World


@dataclass
class Console(StageNode):
    """The node that somebody stands at, with its own corosync.conf."""

    via: str = VIA_LOCAL

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Print that file, or do what any node does."""
        if argv[0] != "cat":
            return StageNode.run(self, argv, timeout=timeout, stdin=stdin)
        code, text, error = self.reached_by.stage.world.answer(self.name, "conf-local")
        assert isinstance(text, str)
        return CommandResult(code, text.encode(), error.encode())


def three_guests(folder: Path) -> SnapshotStage:
    """Three nodes with a guest each."""
    world = SnapshotWorld()
    for number in (1, 2, 3):
        world.vm(100 + number, f"pve{number:02d}")
    return staged(folder, world)


@pytest.fixture
def stage(tmp_path: Path) -> SnapshotStage:
    """A stage of them."""
    return three_guests(tmp_path / "stage")


def alone(stage: SnapshotStage, folder: Path, *, named: bool = False) -> Fleet:
    """The cluster as pve01 can change it."""
    environment = fleet_on(stage, folder).environment
    return single_node_fleet(environment, Console(stage.process("console"), "pve01"), named=named)


def test_it_knows_the_others_and_asks_none(stage: SnapshotStage, tmp_path: Path) -> None:
    fleet = alone(stage, tmp_path / "state")

    assert (fleet.cluster, [entry.name for entry in fleet.entries]) == ("lab", ["pve01", "pve02", "pve03"])
    assert [node.error is None for node in fleet.facts().nodes] == [True, False, False]
    for node in fleet.nodes[1:]:
        with pytest.raises(NodeError, match=f"{node.name} was not contacted: .* the local node, pve01"):
            node.run(("true",), timeout=1.0)


def test_snapshots_are_those_of_its_own_guests(stage: SnapshotStage, tmp_path: Path) -> None:
    fleet = alone(stage, tmp_path / "state", named=True)
    yes = ChangeOptions(yes=True)

    taken = run_change(fleet, create(fleet, "@all", "before", label="", wait="60"), yes)

    assert isinstance(taken, RunReport)
    assert taken.state is RunState.DONE
    assert [stage.guests.snapshots(vmid) for vmid in (101, 102, 103)] == [["before"], [], []]
    assert [run.procedure for run in list_runs(fleet).runs] == ["snapshot.create"]

    run_change(fleet, delete(fleet, "@all", "before", wait="60"), yes)
    assert stage.guests.snapshots(101) == []


def test_a_run_that_was_killed_is_gone_on_with_on_the_node(stage: SnapshotStage, tmp_path: Path) -> None:
    def begin(stage: SnapshotStage, kill_at: int | None) -> int:
        for name in ("pve02", "pve03"):
            stage.world[name].unreachable = UnreachableReason.NOT_TRIED
        process = stage.process("console", kill_at=kill_at)
        fleet = single_node_fleet(fleet_on(stage, tmp_path).environment, Console(process, "pve01"), named=True)
        site = replace(process.site(), nodes={node.name: node for node in fleet.nodes})
        procedure = CreateSnapshots("@all", "before", on=fleet.selected_node_names)
        runs.start(planning.plan(procedure, site.observe(procedure.reads), ()), site, "20261121-032104-0001")
        return process.moments

    moments = begin(three_guests(tmp_path / "undisturbed"), None)
    with pytest.raises(Killed):
        begin(stage, moments // 2)

    report = resume_run(alone(stage, tmp_path / "state"), "", ChangeOptions(yes=True))

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert stage.run == ["qm snapshot 101 before"]


def test_what_needs_the_others_is_refused(stage: SnapshotStage, tmp_path: Path) -> None:
    with pytest.raises(Refused, match="pve02"):
        run_change(alone(stage, tmp_path / "state"), RestartCorosync(("pve01",)), ChangeOptions(yes=True))

    assert stage.asked == []


def test_a_node_without_a_cluster_is_by_itself(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", SnapshotWorld())
    World.newcomer(stage.world, "pve04")
    environment = fleet_on(stage, tmp_path / "state").environment

    fleet = single_node_fleet(environment, Console(stage.process("console"), "pve04"), named=True)

    assert (fleet.cluster, [entry.name for entry in fleet.entries]) == ("", ["pve04"])


def proven(stage: SnapshotStage, folder: Path, *, stated: bool = True, via: str = VIA_LOCAL) -> Proof:
    """What pve01 proves of pve02, of which it hears nothing."""
    fleet = alone(stage, folder)
    facts = fleet.facts(HA, EVIDENCE)
    lost = next(entry for entry in fleet.entries if entry.name == "pve02")
    where = probe_targets(lost, facts)
    silent = (ProbeSign.SILENT, "no answer")
    probed = {
        name: ProbeRound(tuple(ProbeResult(name, way, at, *silent) for place in places for way, at in place.paths))
        for name, places in ((WORKSTATION, where.from_here), ("pve01", where.from_peers))
    }
    word = OperatorStatement("pve02 is off", "its cord is pulled") if stated else None
    facts = replace(facts, nodes=tuple(replace(node, via=via) for node in facts.nodes))
    return evaluate_evidence(build_evidence(lost, facts, Observations(probed), word), Level.E2)


def test_silence_counts_once_while_another_member_could_be_asked(stage: SnapshotStage, tmp_path: Path) -> None:
    """From the machine and from the node is one place; from a workstation the same looks are two."""
    stage.world.kill("pve02")

    proof = proven(stage, tmp_path)

    assert not proof.suffices
    assert "all probes must fail from two hosts" in proof.findings[0].message
    assert proven(stage, tmp_path, via="192.0.2.1:22").suffices


def test_the_last_node_goes_by_the_operators_word_and_never_by_watchdogs(stage: SnapshotStage, tmp_path: Path) -> None:
    """Its own cable may be out, and the others well."""
    for name in ("pve02", "pve03"):
        stage.world.kill(name)

    unstated = proven(stage, tmp_path, stated=False)

    assert not unstated.suffices
    assert unstated.rungs[1].why == "pve01 itself may be the isolated node"
    assert proven(stage, tmp_path).level is Level.E3
