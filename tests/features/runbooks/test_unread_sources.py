"""Check that a runbook never silently omits a step because a fact source timed out."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from pvefleet.core.errors import Refused, UsageError
from pvefleet.features.runbooks.list_show_print_command import load_runbook_context, printable_runbook, show_runbook
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.runbooks import with_a_dead_node

NODE = ("node=pve02",)


def timing_out(source: str) -> World:
    world = with_a_dead_node()
    for node in world.nodes.values():
        node.overrides[source] = (124, "", "")
    return world


@pytest.mark.slow
@pytest.mark.parametrize("command", [show_runbook, printable_runbook])
@pytest.mark.parametrize(
    ("source", "code", "named"),
    [
        ("room-machinery", "RBK-W-0001", "pve03: /proc/meminfo"),
        ("replication-state", "RBK-W-0001", "pve-replication-state.json"),
        ("replication-cfg", "RBK-E-0002", "replication.cfg"),
        ("replication-storages", "RBK-E-0002", "storage.cfg"),
        ("guest-configs", "RBK-E-0002", "qemu-server"),
        ("ha-files", "RBK-E-0002", "/etc/pve/ha"),
    ],
)
def test_runbook_show_and_print_are_refused_and_name_the_source_that_timed_out(
    command: Callable[..., Any], source: str, code: str, named: str
) -> None:
    with pytest.raises(Refused) as refusal:
        command(fleet_of(timing_out(source)), "lost-node", settings=NODE, language="en")

    assert refusal.value.exit_code == 4
    assert code in refusal.value.message
    assert named in refusal.value.message


def test_plan_of_a_runbook_run_is_refused_when_a_required_source_times_out() -> None:
    context = load_runbook_context(fleet_of(timing_out("room-machinery")), "lost-node", NODE, "en")

    with pytest.raises(Refused) as refusal:
        context.report(context.resolve_parameters())

    assert refusal.value.exit_code == 3


@pytest.mark.parametrize("source", ["room-machinery", "room-storages", "zfs-snapshots"])
def test_lost_node_runbook_keeps_the_failover_step_and_notes_the_reason_when_a_timeout_is_accepted(source: str) -> None:
    fleet = fleet_of(timing_out(source))

    report = show_runbook(fleet, "lost-node", settings=NODE, language="en", accept=["RBK-W-0001=overloaded"])

    assert "/etc/pve/nodes/pve03/qemu-server/200.conf" in repr([step.native for step in report.runbook.steps])
    assert report.runbook.intro[0].endswith("(accepted: overloaded)")
    assert report.next_command.endswith("--accept RBK-W-0001=overloaded")


def test_lost_node_runbook_does_not_move_a_guest_with_a_local_lvm_disk_when_a_storage_timeout_is_accepted() -> None:
    world = with_a_dead_node()
    world.vm(210, "pve02", "scsi0: local-lvm:vm-210-disk-0,size=4G\n")
    world.vm(211, "pve02", "scsi0: nas:211/vm-211-disk-0.raw,size=4G\n")
    for node in world.nodes.values():
        node.overrides["room-storages"] = (124, "", "")

    report = show_runbook(fleet_of(world), "lost-node", settings=NODE, language="en", accept=["RBK-W-0001=overloaded"])

    failover = repr([step.native for step in report.runbook.steps])
    assert ("210.conf" in failover, "211.conf" in failover) == (False, True)


def test_runbook_show_rejects_accept_for_a_timeout_while_reading_the_replication_config() -> None:
    fleet = fleet_of(timing_out("replication-cfg"))

    with pytest.raises(UsageError, match="cannot be overridden with --accept"):
        show_runbook(fleet, "lost-node", settings=NODE, language="en", accept=["RBK-E-0002=in a hurry"])


@pytest.mark.parametrize(("name", "source"), [("pmxcfs-hangs", "guest-configs"), ("lost-node", "ntp")])
def test_timeout_of_a_source_that_a_runbook_does_not_use_leaves_the_runbook_unchanged(name: str, source: str) -> None:
    healthy, slow = (
        show_runbook(fleet_of(world), name, settings=NODE, language="en").runbook
        for world in (with_a_dead_node(), timing_out(source))
    )

    assert slow == healthy
