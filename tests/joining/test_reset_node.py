"""cluster.reset in memory: a removed node, a join that broke off, the last node; killed; each gate left out."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunReport, RunState
from pvefleet.engine import copies, planning, runs
from pvefleet.engine.procedure import Lane
from pvefleet.joining.reset_node import Premise, ResetNode
from tests.support import branches
from tests.support.device import Device
from tests.support.gates import name_of
from tests.support.member_stage import MemberStage
from tests.support.stage import Process, Stage
from tests.support.takeover import take_up
from tests.support.world import NOW, World

RUN = "20261121-032104-0001"
NODE = "pve03"
RESET = ResetNode(NODE)

_SYSTEMD_RUN = """\
#!/bin/sh
echo "systemd-run separate" >>"$STAGE_ASKED"
"""


@dataclass
class ResetStage(MemberStage):
    """A node whose corosync has ended, while the others' nodelist may have it or not."""

    fails: bool = False

    def __post_init__(self) -> None:
        """Write what starts the script."""
        MemberStage.__post_init__(self)
        (self.root / "shims" / "systemd-run").write_text(_SYSTEMD_RUN)
        (self.root / "shims" / "systemd-run").chmod(0o755)
        self.logins = tuple((name, "") for name in self.world.nodes)

    def mirror(self, fallbacks: Collection[str] | None = None) -> None:
        """A node on its own has neither key nor anybody else's directory."""
        MemberStage.mirror(self, fallbacks)
        for node in self.world.nodes.values():
            if node.corosync == "absent":
                node.overrides["authkey"] = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")
                node.overrides["cluster-files"] = (0, f"node {node.name}\n", "")


def separates(stage: Stage, name: str, argv: list[str]) -> None:
    """The detached script: it says what it does, and some seconds later the node is on its own."""
    assert isinstance(stage, ResetStage)
    if argv[0] != "systemd-run":
        return
    node = stage.world[name]
    node.overrides["detached-tasks"] = (0, "task reset\nunit active\nsaid stopping the cluster services\n", "")

    def ends() -> None:
        code = 1 if stage.fails else 0
        node.overrides["detached-tasks"] = (0, f"task reset\nunit inactive\nexit {code}\nsaid no such name\n", "")
        if not stage.fails:
            node.corosync = "absent"
            stage.mirror(())

    stage.later(6.0, ends)


def staged(folder: Path, count: int = 3, *, listed: bool = False, device: bool = False) -> ResetStage:
    """The third node has been removed and booted again, or its join broke off, so that the nodelist still has it."""
    world = World(count)
    world.device = Device() if device else None
    stage = ResetStage(folder, world, separates)
    stage.world[NODE].corosync, stage.world[NODE].pmxcfs = "stopped", "read-only"
    if not listed:
        stage.run_script("pve01", ["/bin/sh", "-s"], f"PATH=/usr/local/sbin:$PATH; pvecm delnode {NODE}")
        stage.pass_time(5.0)
        stage.asked.clear()
        for source, path in (("conf-local", stage.own(NODE)), ("conf-cluster", stage.own(NODE))):
            path.write_text(stage.world._conf(3))
            stage.world[NODE].overrides[source] = (0, path.read_text(), "")
    return stage


def planned(process: Process, procedure: ResetNode = RESET) -> planning.Planned:
    return planning.plan(procedure, process.site().observe(procedure.reads), ())


def start(process: Process) -> RunReport:
    plan = planned(process)
    assert plan.report.refusals == ()
    return runs.start(plan, process.site(), RUN)


def native(stage: ResetStage) -> list[str]:
    return [line for _, line in stage.asked if line.startswith(("systemd-run", "pvecm", "ssh"))]


def test_after_a_join_that_broke_off_it_also_leaves_the_nodelist(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", listed=True)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate", f"pvecm delnode {NODE}"]
    assert not stage.folder(NODE).exists()
    assert any("cluster.join" in line for line in report.next)


@pytest.mark.parametrize(("count", "last"), [(3, []), (4, ["pvecm qdevice remove"])])
def test_a_qdevice_that_does_not_fit_those_who_stay_goes_once_the_nodelist_has_them_alone(
    tmp_path: Path, count: int, last: list[str]
) -> None:
    """``pvecm`` removes it only while the whole nodelist is online, and the node will not be any more."""
    stage = staged(tmp_path / "stage", count, listed=True, device=True)

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate", f"pvecm delnode {NODE}", *last]


def test_a_node_that_was_removed_is_separated_alone(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")

    report = start(stage.process("one"))

    assert report.state is RunState.DONE, report.steps
    assert native(stage) == ["systemd-run separate"]


def test_a_script_that_fails_is_quoted_at_once(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage")
    stage.fails = True

    report = start(stage.process("one"))

    assert report.state is RunState.STUCK
    assert report.steps[0].why.startswith(f"{NODE}: no such name (exit status 1)")


@pytest.mark.sweep
@pytest.mark.parametrize("listed", [False, True], ids=["removed", "broken-join"])
def test_killed_at_any_moment_and_resumed_it_ends_as_if_undisturbed(tmp_path: Path, listed: bool) -> None:
    calm = staged(tmp_path / "calm", listed=listed)
    process = calm.process("one")
    start(process)

    def check(stage: ResetStage, moment: int) -> None:
        report = take_up(stage.process("two"), ResetNode)
        if report is not None:
            assert report.state is RunState.DONE, (moment, report.steps)
            assert native(stage) == native(calm), moment
            assert not copies.look(stage.process("three").site()).leases, moment

    branches.sweep(tmp_path, lambda folder: staged(folder, listed=listed), start, check)


def comes_back(stage: ResetStage) -> None:
    """Its corosync runs again, and it is a member."""
    stage.world[NODE].corosync = "running"


def is_armed(stage: ResetStage) -> None:
    stage.world[NODE].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")


def is_at_it(stage: ResetStage) -> None:
    stage.world[NODE].overrides["detached-tasks"] = (
        0,
        "task reset\nunit active\nsaid stopping the cluster services\n",
        "",
    )


GATES: dict[str, Callable[[ResetStage], None]] = {
    "apart": comes_back,
    "watchdog_released": is_armed,
    "idle": is_at_it,
}


@dataclass(frozen=True, slots=True)
class Without(ResetNode):
    """The procedure with one gate of its first step left out."""

    dropped: str = ""

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        for lane in ResetNode(self.node).lanes(premise):
            first, *others = lane.steps
            kept = tuple(one for one in first.gate if name_of(one) != self.dropped)
            yield Lane((replace(first, gate=kept), *others))


def test_every_gate_has_a_world_that_breaks_it(tmp_path: Path) -> None:
    first = planned(staged(tmp_path / "stage").process("one")).lanes[0].steps[0]
    assert {name_of(check) for check in first.gate} == set(GATES)


@pytest.mark.sweep
@pytest.mark.parametrize("gate", GATES)
def test_without_this_gate_the_node_would_have_been_separated(tmp_path: Path, gate: str) -> None:
    """All is well while the plan is made, and not any more before the step: only the gate stands in between."""
    for dropped in ("", gate):
        stage = staged(tmp_path / f"without-{dropped}", listed=True)
        process = stage.process("one")
        plan = planned(process, Without(NODE, dropped=dropped))

        def once_begun(_moment: int, stage: ResetStage = stage, process: Process = process) -> None:
            if process.events and stage.now < NOW + 60:
                stage.pass_time(60)
                GATES[gate](stage)

        process.at_moment = once_begun
        runs.start(plan, process.site(), RUN)

        assert ("systemd-run separate" in native(stage)) is bool(dropped)


def test_the_impact_says_what_is_deleted_from_the_node(tmp_path: Path) -> None:
    impact = planned(staged(tmp_path / "stage").process("one")).report.impact

    assert impact[0] == f"the cluster, HA and replication configuration is deleted from {NODE}"
