"""Tests for running pvefleet on a node without access to the other nodes.

The node changes only its own guests, and its failed probes are weaker evidence that another node is down.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import single_node_fleet
from pvefleet.cli.run_lookup import list_runs
from pvefleet.cli.runs import resume_run
from pvefleet.core.errors import NodeError, Refused, UnreachableReason
from pvefleet.core.evidence import WORKSTATION, OperatorStatement, ProbeResult, ProbeSign, Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.node import VIA_LOCAL, CommandResult
from pvefleet.engine import planning, runs
from pvefleet.engine.reports.runs import RunReport, RunState
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.snapshots.command import create, delete
from pvefleet.features.snapshots.create import CreateSnapshots
from pvefleet.model.evidence.build_evidence import build_evidence, probe_targets
from pvefleet.model.evidence.checks import evaluate_evidence
from pvefleet.model.evidence.probe_types import Observations, ProbeRound
from tests.support.in_memory.process import Killed, StageNode
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World, make_storage_world
from tests.support.plans import facts_for
from tests.support.staged_fleet import fleet_for_stage


@dataclass
class ConsoleNode(StageNode):
    """The node on whose console pvefleet runs. It can read its local corosync.conf."""

    via: str = VIA_LOCAL

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer ``cat`` with the local corosync.conf, and run other commands like any in-memory node."""
        if argv[0] != "cat":
            return StageNode.run(self, argv, timeout=timeout, stdin=stdin)
        code, text, error = self.owner_process.stage.world.answer(self.name, "conf-local")
        assert isinstance(text, str)
        return CommandResult(code, text.encode(), error.encode())


def make_three_guest_stage(directory: Path) -> Stage:
    """Return an in-memory cluster of three nodes with one guest each."""
    world = make_storage_world()
    for number in (1, 2, 3):
        world.vm(100 + number, f"pve{number:02d}")
    return Stage(directory, world)


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    return make_three_guest_stage(tmp_path / "stage")


def fleet_on_pve01(stage: Stage, directory: Path, *, named: bool = False) -> Fleet:
    """Return the fleet that pvefleet builds when it runs on pve01 and contacts no other node."""
    environment = fleet_for_stage(stage, directory).environment
    return single_node_fleet(environment, ConsoleNode(stage.process("console"), "pve01"), named=named)


def test_single_node_fleet_lists_all_members_but_contacts_only_the_local_node(stage: Stage, tmp_path: Path) -> None:
    fleet = fleet_on_pve01(stage, tmp_path / "state")

    assert (fleet.cluster, [entry.name for entry in fleet.entries]) == ("lab", ["pve01", "pve02", "pve03"])
    assert [node.error is None for node in fleet.facts().nodes] == [True, False, False]
    for node in fleet.nodes[1:]:
        with pytest.raises(NodeError, match=f"{node.name} was not contacted: .* the local node, pve01"):
            node.run(("true",), timeout=1.0)


@pytest.mark.slow
def test_single_node_fleet_creates_and_deletes_snapshots_of_local_guests_only(stage: Stage, tmp_path: Path) -> None:
    fleet = fleet_on_pve01(stage, tmp_path / "state", named=True)
    yes = ChangeOptions(yes=True)

    taken = run_change(fleet, create(fleet, "@all", "before", label="", wait="60"), yes)

    assert isinstance(taken, RunReport)
    assert taken.state is RunState.DONE
    assert [stage.world.snapshots(vmid) for vmid in (101, 102, 103)] == [["before"], [], []]
    assert [run.procedure for run in list_runs(fleet).runs] == ["snapshot.create"]

    run_change(fleet, delete(fleet, "@all", "before", wait="60"), yes)
    assert stage.world.snapshots(101) == []


@pytest.mark.slow
def test_killed_run_can_be_resumed_locally_on_the_node(stage: Stage, tmp_path: Path) -> None:
    def begin(stage: Stage, kill_at: int | None) -> int:
        for name in ("pve02", "pve03"):
            stage.world[name].unreachable = UnreachableReason.NOT_TRIED
        process = stage.process("console", kill_at=kill_at)
        fleet = single_node_fleet(
            fleet_for_stage(stage, tmp_path).environment, ConsoleNode(process, "pve01"), named=True
        )
        site = replace(process.run_context(), nodes={node.name: node for node in fleet.nodes})
        procedure = CreateSnapshots("@all", "before", on=fleet.selected_node_names)
        runs.start(planning.plan(procedure, facts_for(procedure, site), ()), site, "20261121-032104-0001")
        return process.kill_points_passed

    kill_points = begin(make_three_guest_stage(tmp_path / "undisturbed"), None)
    with pytest.raises(Killed):
        begin(stage, kill_points // 2)

    report = resume_run(fleet_on_pve01(stage, tmp_path / "state"), "", ChangeOptions(yes=True))

    assert isinstance(report, RunReport)
    assert report.state is RunState.DONE
    assert stage.guest_commands == ["qm snapshot 101 before"]


def test_single_node_fleet_refuses_a_change_that_needs_the_other_nodes(stage: Stage, tmp_path: Path) -> None:
    with pytest.raises(Refused, match="pve02"):
        run_change(fleet_on_pve01(stage, tmp_path / "state"), RestartCorosync(("pve01",)), ChangeOptions(yes=True))

    assert stage.commands_run == []


def test_single_node_fleet_of_a_standalone_node_contains_only_that_node(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "stage", make_storage_world())
    World.add_standalone_node(stage.world, "pve04")
    environment = fleet_for_stage(stage, tmp_path / "state").environment

    fleet = single_node_fleet(environment, ConsoleNode(stage.process("console"), "pve04"), named=True)

    assert (fleet.cluster, [entry.name for entry in fleet.entries]) == ("", ["pve04"])


def evaluate_pve02_evidence(stage: Stage, directory: Path, *, stated: bool = True, via: str = VIA_LOCAL) -> Proof:
    """Evaluate the evidence on pve01 that pve02 is down, given that no probe of pve02 gets a response."""
    fleet = fleet_on_pve01(stage, directory)
    facts = fleet.facts(HA, EVIDENCE)
    lost = next(entry for entry in fleet.entries if entry.name == "pve02")
    targets = probe_targets(lost, facts)
    no_response = (ProbeSign.SILENT, "no answer")
    probed = {
        name: ProbeRound(
            tuple(
                ProbeResult(name, method, address, *no_response) for place in places for method, address in place.paths
            )
        )
        for name, places in ((WORKSTATION, targets.from_here), ("pve01", targets.from_peers))
    }
    statement = OperatorStatement("pve02 is off", "its cord is pulled") if stated else None
    facts = replace(facts, nodes=tuple(replace(node, via=via) for node in facts.nodes))
    return evaluate_evidence(build_evidence(lost, facts, Observations(probed), statement), Level.E2)


def test_failed_probes_from_the_local_node_alone_do_not_suffice_while_a_peer_is_up(
    stage: Stage, tmp_path: Path
) -> None:
    """On a node, the workstation's probes and the node's probes come from one host. Over SSH, they come from two."""
    stage.world.kill("pve02")

    proof = evaluate_pve02_evidence(stage, tmp_path)

    assert not proof.suffices
    assert "all probes must fail from two hosts" in proof.findings[0].message
    assert evaluate_pve02_evidence(stage, tmp_path, via="192.0.2.1:22").suffices


def test_last_node_needs_an_operator_statement_and_does_not_rely_on_watchdog_fencing(
    stage: Stage, tmp_path: Path
) -> None:
    """The last node may itself be isolated while the other nodes are healthy."""
    for name in ("pve02", "pve03"):
        stage.world.kill(name)

    unstated = evaluate_pve02_evidence(stage, tmp_path, stated=False)

    assert not unstated.suffices
    assert unstated.rungs[1].why == "pve01 itself may be the isolated node"
    assert evaluate_pve02_evidence(stage, tmp_path).level is Level.E3
