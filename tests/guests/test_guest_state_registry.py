"""Every procedure either leaves guests alone, or fails if a guest that it has moved, stopped or started is down."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import ExitCode
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Reads
from pvefleet.ha.manage_groups import SetGroup
from pvefleet.ha.manage_resources import SetGuests
from pvefleet.ha.manage_rules import AddRule, SetRule
from pvefleet.ha.recover import RecoverGuest
from pvefleet.ha.rule_request import RuleRequest
from tests.released.changes import CHANGES, Change
from tests.released.journals import plan_and_run
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.procedures import PROCEDURES
from tests.support.scenarios import joining_remove_with_guests as remove_with_guests

LEAVE_GUESTS_ALONE = {
    "certificates only": (
        "cluster.acme-order",
        "cluster.acme-plugin",
        "cluster.acme-register",
        "cluster.cert-delete",
        "cluster.cert-set",
        "cluster.renew-certs",
    ),
    "corosync and membership only": (
        "cluster.add-link",
        "cluster.change-link",
        "cluster.create",
        "cluster.expected",
        "cluster.expected-restore",
        "cluster.join",
        "cluster.qdevice-remove",
        "cluster.qdevice-setup",
        "cluster.refresh-node",
        "cluster.remove-link",
        "cluster.reset",
        "cluster.restart-corosync",
        "cluster.set-totem",
        "cluster.test-link",
    ),
    "replicas, snapshots and locks only": (
        "guest.salvage",
        "guest.unlock",
        "replication.apply",
        "replication.create",
        "replication.delete",
        "replication.disable",
        "replication.enable",
        "replication.run",
        "replication.update",
        "snapshot.apply",
        "snapshot.create",
        "snapshot.delete",
        "snapshot.prune",
        "snapshot.unlock",
    ),
    "the pmxcfs database only; no guest is moved or stopped": ("node.repair-db",),
    "only a test guest, which its node verifies and removes": ("guest.restore --test",),
    "holds are released; no guest is moved or stopped": ("node.restore",),
    "packages only; no guest is moved or stopped": ("node.update",),
    "HA stops acting on guests, which stay as they are": ("ha.disable", "ha.disarm", "ha.remove"),
    "each node's job verifies its own guests, without the engine": ("cluster.shutdown --emergency",),
    "HA keeps a guest where it is when a constraint is removed": ("ha.remove-group", "ha.remove-rule"),
}


@dataclass(frozen=True)
class Scenario:
    """A run in which one guest is moved, stopped or started.

    Attributes:
        vmid: the guest.
        stopped: the guest is stopped before the run.
    """

    change: Change
    vmid: int
    stopped: bool = False

    def stage(self, directory: Path) -> Stage:
        stage = self.change.stage(directory)
        if self.stopped:
            set_status(stage, self.vmid, "stopped")
        return stage


def released(name: str, vmid: int, procedure: Any = None, **options: Any) -> Scenario:
    """Return a scenario on the cluster that the compatibility tests use for the procedure."""
    return Scenario(replace(CHANGES[name], procedure=procedure or CHANGES[name].procedure), vmid, **options)


def without_rules(directory: Path) -> Stage:
    stage = CHANGES["ha.add-rule"].stage(directory)
    stage.world.ha.rules = None  # type: ignore[attr-defined]
    return stage


ON_PVE03 = RuleRequest("101", prefer=(("pve03",),), strict=True)
SCENARIOS = (
    Scenario(Change(remove_with_guests.DRAIN_AND_REMOVE, remove_with_guests.make_drain_and_remove_stage, ""), 100),
    released("cluster.shutdown", 100),
    released("cluster.start", 104),
    released("guest.failback", 101),
    released("guest.failover", 101),
    released("guest.migrate", 101),
    released("guest.reboot", 100),
    released("guest.restore", 101),
    released("guest.resume", 100),
    released("guest.shutdown", 102),
    released("guest.start", 102),
    released("guest.stop", 102),
    released("guest.switchover", 101),
    released("ha.add", 102, stopped=True),
    released("ha.add-group", 101),
    Scenario(Change(AddRule("shop", ON_PVE03), without_rules, ""), 101),
    released("ha.arm", 100, stopped=True),
    released("ha.enable", 100),
    released("ha.migrate", 100),
    released("ha.recover", 100, RecoverGuest("100", "restart")),
    released("ha.relocate", 100),
    released("ha.set", 101, SetGuests("101", "stopped")),
    released("ha.set-group", 101, SetGroup("web", RuleRequest(add_guests="101"))),
    released("ha.set-rule", 101, SetRule("web", RuleRequest(prefer=(("pve03",),)))),
    released("node.drain", 103),
    released("node.reboot", 103),
    released("node.shutdown", 103),
    released("node.undrain", 110),
    released("snapshot.rollback", 100),
)


def state_of(stage: Stage, vmid: int) -> tuple[str, str]:
    """Return the guest's node and status. An unreachable node that still lists the guest comes last."""
    nodes = sorted(stage.world.nodes.values(), key=lambda node: node.unreachable is not None)
    return next((node.name, guests[vmid]) for node in nodes for guests in (node.vms, node.containers) if vmid in guests)


def set_status(stage: Stage, vmid: int, status: str) -> None:
    node = stage.world[state_of(stage, vmid)[0]]
    (node.vms if vmid in node.vms else node.containers)[vmid] = status


def guest_commands(stage: Stage) -> int:
    return sum(bool(re.search(r"\b(qm|pct|ha-manager)\b", line)) for _, line in stage.commands_run)


def before_each_poll(process: Process, action: Callable[[], None]) -> Process:
    observe = process._observe

    def act_and_observe(reads: Reads) -> ClusterFacts:
        action()
        return observe(reads)

    process._observe = act_and_observe  # type: ignore[method-assign]
    return process


def test_every_procedure_either_leaves_guests_alone_or_has_a_verification_scenario() -> None:
    unaffected = [name for names in LEAVE_GUESTS_ALONE.values() for name in names]

    assert sorted([*unaffected, *(scenario.change.procedure.name for scenario in SCENARIOS)]) == sorted(PROCEDURES)


@pytest.mark.slow
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.change.procedure.name)
def test_a_run_fails_and_names_a_guest_that_ends_in_the_wrong_state(scenario: Scenario, tmp_path: Path) -> None:
    """The guest reaches its planned state and loses it after the run's last guest command. HA cannot correct that."""
    vmid = scenario.vmid
    healthy = scenario.stage(tmp_path / "healthy")
    assert plan_and_run(healthy.process("one"), scenario.change).state is RunState.DONE
    healthy.advance_time(60.0)
    planned = state_of(healthy, vmid)
    stage = scenario.stage(tmp_path / "faulty")
    flipped = False

    def flip_the_state() -> None:
        nonlocal flipped
        if flipped:
            # The remaining polls can only time out, so simulate fewer of them.
            stage.advance_time(600.0)
        if state_of(stage, vmid) == planned and guest_commands(stage) >= guest_commands(healthy):
            set_status(stage, vmid, "stopped" if planned[1] == "running" else "running")
            flipped = True

    report = plan_and_run(before_each_poll(stage.process("one"), flip_the_state), scenario.change)

    assert report.exit_code in (ExitCode.STOPPED_MIDWAY, ExitCode.NEEDS_HANDS), report.steps
    assert str(vmid) in " ".join(step.why for step in report.steps if step.phase in ("stuck", "refused"))
