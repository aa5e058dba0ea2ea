"""A cluster has lost quorum. The last lines lead to quorum and to running guests."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from pvefleet.engine.reports.runs import SKIPPED
from pvefleet.engine.state_machine import Phase
from pvefleet.features.runbooks.run_report import journaled_runbook, run_report
from tests.advice.clusters import Cluster, Layout
from tests.journeys.limits import assert_at_most
from tests.journeys.operator import Goal, Operator
from tests.manual_changes.runbook_scenarios import RUNBOOK_SCENARIOS
from tests.manual_changes.runbook_sweep import RunbookCase, the_fault_heals

MISSING = {Layout.THREE_NODES: ("pve02", "pve03"), Layout.TWO_NODES: ("pve02",)}
layouts = pytest.mark.parametrize("layout", MISSING, ids=lambda layout: layout.value)


def without_quorum(directory: Path, layout: Layout) -> tuple[Cluster, Goal]:
    """Return a cluster in which only pve01 has power, and the goal that pve01 has quorum and the guests run."""
    cluster = Cluster(directory, layout)
    for node in MISSING[layout]:
        cluster.stage.power_off(node)
    cluster.wait(300.0)
    return cluster, lambda: cluster.guest_problems() if cluster.model.is_writable("pve01") else ["no quorum"]


@layouts
def test_quorum_returns_when_the_missing_nodes_are_powered_on(tmp_path: Path, layout: Layout) -> None:
    cluster, goal = without_quorum(tmp_path, layout)
    power_on = {"power (it|them|on)|bring .* back": partial(cluster.stage.power_on, *MISSING[layout])}

    transcript = Operator(cluster, power_on, settle_seconds=60).reach(goal)

    assert not cluster.stage.commands("expected|quorumtool -e")
    assert_at_most(transcript, commands=2, lines=70)


@layouts
def test_quorum_is_forced_when_the_missing_nodes_stay_down(tmp_path: Path, layout: Layout) -> None:
    cluster, goal = without_quorum(tmp_path, layout)
    # The guests of pve03 have neither a replica nor a backup.
    cluster.vmids = [vmid for vmid in cluster.vmids if cluster.model.owner(vmid) != "pve03"]

    transcript = Operator(cluster, off=dict.fromkeys(MISSING[layout], "plugs pulled"), settle_seconds=60).reach(goal)

    assert_at_most(transcript, commands=3, lines=130)


def test_quorum_returns_when_corosync_is_started_on_a_majority(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, Layout.THREE_NODES)
    for node in MISSING[Layout.THREE_NODES]:
        cluster.stage.run(node, "systemctl stop corosync")
    cluster.wait(300.0)

    def problems() -> list[str]:
        outside = [f"{name} has no quorum" for name in cluster.model.nodes if not cluster.model.is_writable(name)]
        return outside or cluster.guest_problems()

    assert_at_most(Operator(cluster, settle_seconds=30).reach(problems), commands=4, lines=95)


def test_runbook_finishes_if_the_nodes_rejoin_before_their_copies_are_discarded(tmp_path: Path) -> None:
    scenario = RUNBOOK_SCENARIOS["lost-quorum"]
    undisturbed = RunbookCase(scenario, tmp_path / "undisturbed")
    undisturbed.play()
    steps = journaled_runbook(undisturbed.player.runbook_run.header).steps
    recovery = next(step.id for step in steps if step.title.startswith("Recover the guests"))
    stop = next(stop for stop in undisturbed.stops if stop.label == f"the pause in step {recovery}")
    case = RunbookCase(scenario, tmp_path / "rejoined", stop)

    assert case.play(the_fault_heals) == [], case.player

    phases = {step.title: step.phase for step in run_report(case.player.runbook_run).steps}
    assert phases["Discard the copy of /etc/pve on pve02"] == SKIPPED
    assert phases["Reconnect pve02"] == phases["Move the guests back"] == Phase.DONE
