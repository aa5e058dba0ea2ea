"""Test the pre-checks for a node removal: each fault produces one finding."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from pvefleet.core.evidence import Proof
from pvefleet.core.evidence_level import Level
from pvefleet.core.finding import Finding
from pvefleet.core.findings import removal
from pvefleet.core.findings.catalogue import kind_by_code, kinds_in
from pvefleet.core.program import PROGRAM
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.pve.mentions import MENTIONS
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.membership.remove_findings import removal_findings
from tests.support.in_memory.state.guests import archive
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World

SECTIONS = (
    HA,
    GUESTS,
    MENTIONS,
    REPLICATION,
    GUEST_CONFIGS,
    ZFS,
)
ALWAYS = {"REM-W-0006"}
"""These findings appear for every removal of a node that has the cluster's configuration."""

Fault = Callable[[World], object]


def findings_for(world: World, *names: str, dead: bool = False, provable: bool = True) -> list[Finding]:
    unreachable = [name for name, node in world.nodes.items() if node.unreachable]
    proofs = tuple(Proof(name, False, Level.E4, Level.E4, True, (), ()) for name in unreachable)
    facts = replace(world.facts(*SECTIONS), proofs=proofs)
    return list(removal_findings(facts, names or ("pve04",), dead=dead, provable=provable))


def codes(findings: list[Finding]) -> set[str]:
    return {finding.code for finding in findings} - ALWAYS


def remove_by_hand(world: World) -> None:
    """Simulate a manual ``pvecm delnode`` after which everything was cleaned up."""
    world.kill("pve04")
    world.standalone_nodes.add("pve04")


def replicate_to_pve04(world: World) -> None:
    world.node_mentions.append(("replication.cfg", "local: 100-0", "target pve04"))


def add_storage_for_pve04(world: World) -> None:
    world.node_mentions.append(("storage.cfg", "nfs: backup", "nodes pve01,pve04"))


def add_ceph(world: World) -> None:
    world["pve01"].overrides["ceph-services"] = (0, "mon/ceph-pve01\nosd/ceph-1\n", "")


def lose_last_replica(world: World) -> None:
    """Remove the disk of guest 100 from its own node, and kill the node that has its replica."""
    conf = "name: web\nscsi0: local-zfs:vm-100-disk-0,size=4G\n"
    for name in ("pve01", "pve02"):
        world[name].overrides["guest-configs"] = (
            0,
            b"everything pve01\n" + archive([(("pve01", "qemu", 100), conf)]),
            "",
        )
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, ALL_STORAGES, "")
        node.overrides["replication-cfg"] = (0, "1795000000\nlocal: 100-0\n\ttarget pve04\n\tsource pve01\n\n", "")
    world.vm(100, "pve01")
    world.kill("pve04")


def endanger_quorum_with_ha(world: World) -> None:
    """Add an HA resource, and kill two of the five nodes, so that the removal loses quorum."""
    world.kill("pve05")
    world.kill("pve03")
    world.add("vm:100", "pve01")


CASES: list[tuple[str, Fault, dict[str, Any]]] = [
    ("REM-E-0001", remove_by_hand, {"dead": True}),
    ("REM-E-0002", lambda world: world.vm(104, "pve04", status="running"), {}),
    ("REM-E-0003", replicate_to_pve04, {}),
    ("REM-E-0004", lambda world: world["pve04"].overrides.update({"ceph-services": (0, "osd/ceph-3\n", "")}), {}),
    ("REM-W-0005", add_storage_for_pve04, {}),
    ("REM-E-0007", lambda _world: None, {"provable": False}),
    ("REM-E-0008", lambda world: world.kill("pve04"), {}),
    ("REM-E-0009", lambda _world: None, {"dead": True}),
    ("REM-W-0010", lambda world: world.vm(104, "pve04", status="running") or world.kill("pve04"), {"dead": True}),
    ("REM-W-0011", lambda world: setattr(world, "device", QDeviceModel()), {}),
    ("REM-W-0012", lambda world: world.kill("pve03"), {}),
    ("REM-E-0013", lambda _world: None, {"names": tuple(World(5).nodes), "dead": True}),
    ("REM-E-0014", endanger_quorum_with_ha, {}),
    ("REM-W-0015", lambda world: add_ceph(world) or world.kill("pve04"), {"dead": True}),
    ("REM-W-0016", lose_last_replica, {"dead": True}),
]


def test_every_node_removal_finding_code_has_a_test_case() -> None:
    assert {code for code, _, _ in CASES} | ALWAYS == set(kinds_in(removal))


def test_removal_from_a_healthy_cluster_only_warns_against_booting_the_node_again() -> None:
    world = World(4)
    assert codes(findings_for(world)) == set()
    assert {finding.code for finding in findings_for(world)} == ALWAYS
    world.kill("pve04")
    assert codes(findings_for(world, dead=True)) == set()


@pytest.mark.parametrize(("code", "fault", "options"), CASES, ids=[code for code, _, _ in CASES])
def test_removal_prechecks_report_one_finding_for_each_fault(code: str, fault: Fault, options: dict[str, Any]) -> None:
    world = World(5)
    fault(world)
    keywords = {name: value for name, value in options.items() if name != "names"}
    assert codes(findings_for(world, *options.get("names", ()), **keywords)) == {code}


def test_removal_does_not_advise_the_dead_option_for_a_node_that_still_responds() -> None:
    world = World(5)
    world["pve04"].corosync = "stopped"

    (finding,) = (finding for finding in findings_for(world) if finding.code == "REM-E-0008")

    assert finding.commands == ("fab cluster.status",)


@pytest.mark.parametrize(
    ("has_bmc", "command"), [(True, "fab cluster.remove pve04 --drain"), (False, "fab guest.migrate @node-pve04")]
)
def test_removal_of_a_node_with_guests_advises_their_migration(has_bmc: bool, command: str) -> None:
    world = World(4)
    world.vm(104, "pve04", status="running")

    (finding,) = [finding for finding in findings_for(world, provable=has_bmc) if finding.code == "REM-E-0002"]

    assert finding.commands == (command,)


def test_removal_lists_each_setting_that_refers_to_the_node_with_a_command_to_change_it() -> None:
    world = World(4)
    world.node_mentions += [
        ("storage.cfg", "nfs: backup", "nodes pve01,pve04"),
        ("storage.cfg", "dir: scratch", "nodes pve04"),
        ("ha/rules.cfg", "node-affinity: web", "nodes pve01:2,pve04:1"),
        ("jobs.cfg", "vzdump: nightly", "node pve04"),
        ("replication.cfg", "local: 100-0", "target pve04"),
        ("replication.cfg", "local: 104-0", "source pve04"),
        ("mapping/pci.cfg", "gpu", "map id=10de:1,node=pve04,path=0000:01:00.0"),
        ("storage.cfg", "nfs: other", "server pve04-nas"),
    ]
    world.kill("pve04")

    (finding,) = [finding for finding in findings_for(world, dead=True) if finding.code == "REM-W-0005"]

    assert finding.evidence == (
        "/etc/pve/storage.cfg, nfs: backup: pvesm set backup --nodes pve01",
        "/etc/pve/storage.cfg, dir: scratch: remove the storage unless a guest still refers to it: "
        "grep -rF --include='*.conf' scratch: /etc/pve/nodes",
        "/etc/pve/ha/rules.cfg, node-affinity: web: ha-manager rules set node-affinity web --nodes pve01:2",
        "/etc/pve/jobs.cfg, vzdump: nightly: pvesh set /cluster/backup/nightly --node pve01",
        f"/etc/pve/replication.cfg, local: 100-0: {PROGRAM} replication.delete 100-0 --forget",
        "/etc/pve/replication.cfg, local: 104-0: the job continues from the next node that runs guest 104; "
        f"to delete the job: {PROGRAM} replication.delete 104-0 --forget",
        "/etc/pve/mapping/pci.cfg, gpu: map id=10de:1,node=pve04,path=0000:01:00.0",
    )


def test_removal_of_a_live_node_lists_its_outgoing_replication_jobs() -> None:
    world = World(4)
    world.node_mentions.append(("replication.cfg", "local: 104-0", "source pve04"))

    (finding,) = [finding for finding in findings_for(world) if finding.code == "REM-W-0005"]

    assert finding.evidence == (
        "/etc/pve/replication.cfg, local: 104-0: the job continues from the next node that runs guest 104; "
        f"to delete the job: {PROGRAM} replication.delete 104-0",
    )


def test_removal_of_a_dead_node_separates_ha_guests_from_those_needing_manual_recovery() -> None:
    world = World(4)
    world.add("vm:100", "pve04")
    world.add("vm:101", "pve04", wanted="ignored")
    world.vm(104, "pve04", status="running")
    world.ct(204, "pve04", status="running")
    world.kill("pve04")

    (finding,) = [finding for finding in findings_for(world, dead=True) if finding.code == "REM-W-0010"]

    assert finding.evidence == ("guests that HA recovers: 100", "guests that need manual recovery: 101, 104, 204")


def test_removal_of_a_dead_ceph_node_lists_the_commands_that_remove_its_daemons() -> None:
    world = World(4)
    add_ceph(world)
    world.node_mentions.append(("ceph.conf", "[mon.pve04]", "[mon.pve04]"))
    world.kill("pve04")

    (finding,) = [finding for finding in findings_for(world, dead=True) if finding.code == "REM-W-0015"]

    assert [line.split()[:3] for line in finding.evidence] == [
        ["ceph", "mon", "remove"],
        ["ceph", "osd", "out"],
        ["for", "id", "in"],
        ["ceph", "osd", "crush"],
    ]


def test_removal_of_a_dead_node_reports_evidence_that_the_node_is_still_running() -> None:
    world = World(4)
    world.kill("pve04")
    alive = kind_by_code("EVD-E-0001").finding("pve04", "pve04 is not down")
    facts = replace(world.facts(*SECTIONS), proofs=(Proof("pve04", True, Level.E0, Level.E4, False, (), (alive,)),))

    assert alive in list(removal_findings(facts, ("pve04",), dead=True, provable=True))
