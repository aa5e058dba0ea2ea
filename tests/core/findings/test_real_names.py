"""Check that a fix contains observed values, such as the outdated node, the remaining votes or a suitable target."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.section import all_sections
from pvefleet.features.status.check import check_report
from tests.support.in_memory.world import World, make_storage_world


def fix_text_of(world: World, code: str) -> str:
    (found,) = (
        finding for finding in check_report(world.facts(*all_sections().values())).findings if finding.code == code
    )
    return found.fix


def kill(*names: str) -> Callable[[World], None]:
    def spoil(world: World) -> None:
        for name in names:
            world.kill(name)

    return spoil


def with_guests(world: World) -> None:
    world.vm(300, "pve04", "name: web\nmemory: 64\n")
    world.kill("pve04")


def add_replicated_guest_with_config(text: str) -> Callable[[World], None]:
    def spoil(world: World) -> None:
        world.vm(300, "pve02", text)
        world.job("300-0", "pve03", on="pve02", exists=False)

    return spoil


def add_job_with_target(target: str) -> Callable[[World], None]:
    def spoil(world: World) -> None:
        world.job("301-0", target)
        world.vm(300, "pve02", "scsi0: local-zfs:vm-300-disk-0\n")

    return spoil


def an_old_node(world: World) -> None:
    world["pve03"].version = "9.1.10"


def another_key(world: World) -> None:
    """Give pve01 a different corosync authkey."""
    world["pve01"].overrides["authkey"] = (0, f"{'b' * 64}  /etc/corosync/authkey\n", "")


def a_rule_with_strangers(world: World) -> None:
    """Add a node affinity rule that lists pve09, which is not a cluster member."""
    world.add("vm:300", "pve01")
    world.node_affinity("keep", "vm:300", "pve01:2,pve09,pve02")


@pytest.mark.parametrize(
    ("inject_fault", "code", "expected_ending"),
    [
        (kill("pve03", "pve04"), "QUO-E-0001", ": fab cluster.expected 2"),
        (kill("pve02", "pve03", "pve04"), "QUO-E-0001", ": fab cluster.expected 1"),
        (
            with_guests,
            "NOD-E-0001",
            ": fab guest.failover pve04. If pve04 is off and can be started now, power it on. "
            "To find the cause: fab node.why pve04",
        ),
        (kill("pve04"), "NOD-E-0001", "permanently lost, remove it from the cluster: fab cluster.remove pve04 --dead"),
        (lambda world: world.cut.add(("pve03", 1)), "LNK-W-0001", " on pve01: ping -c 3 -I 10.78.0.1 10.78.0.3"),
        (
            lambda world: setattr(world["pve03"], "version", "9.1.10"),
            "VER-W-0001",
            " on pve03: apt update && apt full-upgrade",
        ),
        (another_key, "CFG-E-0008", ": fab -H pve01 cluster.restart-corosync"),
        (add_job_with_target("pve04"), "REP-I-0019", "fab replication.create 300 pve04"),
        (
            add_replicated_guest_with_config("scsi1: local-lvm:vm-300-disk-0\n"),
            "REP-E-0024",
            ": qm disk move 300 scsi1 local-zfs --delete 1",
        ),
        (
            add_replicated_guest_with_config("\n[old]\nscsi1: local-lvm:vm-300-disk-0\n"),
            "REP-E-0024",
            "fab snapshot.delete 300 old",
        ),
        (a_rule_with_strangers, "HAV-W-0017", "ha-manager rules set node-affinity keep --nodes pve01:2,pve02"),
    ],
)
def test_fix_command_contains_the_node_names_and_values_observed_in_the_cluster(
    inject_fault: Callable[[World], None], code: str, expected_ending: str
) -> None:
    world = make_storage_world(4)
    inject_fault(world)

    assert fix_text_of(world, code).endswith(expected_ending)
