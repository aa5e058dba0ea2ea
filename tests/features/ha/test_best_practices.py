"""Tests for the HA best-practice checks: do the recovery nodes have the disks, devices and memory that guests need?"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from pvefleet.cli.on_node import replay_fleet
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.ha import HA, HA_HISTORY
from pvefleet.facts.replay import recording
from pvefleet.features.ha.best_practices import best_practice_findings
from pvefleet.features.ha.status_command import ha_status, ha_status_report
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.status.check import check_report
from pvefleet.transport.environment import Environment
from tests.support.fixes import fix_problem
from tests.support.in_memory.state.storages import ALL_STORAGES
from tests.support.in_memory.world import World
from tests.support.operation_count import count_operations

SECTIONS = (HA, GUESTS, GUEST_CONFIGS, REPLICATION, ROOM)
STORAGES = "Name Type Status Total Used Available %\n{}"
SHARED = "memory: 2048\nscsi0: nas:vm-{}-disk-0,size=4G\n"
ZFS = "scsi0: local-zfs:vm-{}-disk-0,size=4G\n"
THICK = "scsi0: local-lvm:vm-{}-disk-0,size=4G\n"
FAILS = "HA may start {} on pve03, where the start would fail: {}"


def empty_cluster(count: int = 3) -> World:
    """Return a cluster in which every storage is active on every node."""
    world = World(count, storages=ALL_STORAGES)
    for name in world.nodes:
        set_storages(world, name)
    return world


def set_storages(world: World, name: str, *, down: str = "") -> None:
    """Make a node report all of its storages as active, except for *down*."""
    types = {"local": "dir", "local-zfs": "zfspool", "local-lvm": "lvmthin", "nas": "nfs"}
    rows = (
        f"{storage} {kind} {'inactive' if storage == down else 'active'} 9 1 8 1%\n" for storage, kind in types.items()
    )
    world[name].overrides["room-storages"] = (0, STORAGES.format("".join(rows)), "")


def add_ha_vm(world: World, vmid: int, text: str, node: str = "pve01") -> None:
    """Add a running VM as an HA resource."""
    world.vm(vmid, node, text.format(vmid), status="running")
    world.add(f"vm:{vmid}", node)


def cluster(nodes: int = 3) -> World:
    world = empty_cluster(nodes)
    add_ha_vm(world, 100, SHARED)
    add_ha_vm(world, 101, SHARED, "pve02")
    return world


def findings_of(world: World) -> Sequence[Finding]:
    facts = world.facts(*SECTIONS)
    return tuple(best_practice_findings(facts))


def finding_messages(world: World) -> list[str]:
    findings = findings_of(world)
    assert [fix_problem(finding) for finding in findings] == [""] * len(findings)
    return [finding.message for finding in findings]


def test_ha_guests_on_shared_storage_with_enough_memory_everywhere_produce_no_finding() -> None:
    assert findings_of(cluster()) == ()


def test_ha_best_practice_checks_skip_non_ha_guests_and_ignored_resources() -> None:
    world = empty_cluster()
    world.vm(100, "pve01", "memory: 999999\nhostpci0: 0000:01:00.0\n" + THICK.format(100), status="running")
    assert findings_of(world) == ()

    world.add("vm:100", "pve01", wanted="ignored", state=None)
    assert findings_of(world) == (), "HA does not manage an ignored resource"


def test_many_ha_guests_that_are_bound_to_their_nodes_produce_a_single_finding() -> None:
    world = cluster()
    for vmid in range(200, 206):
        add_ha_vm(world, vmid, THICK)

    (finding,) = findings_of(world)

    assert finding.message == ("6 HA resources cannot start on another node: vm:200, vm:201, vm:202, vm:203 and 2 more")
    assert finding.evidence[0] == "vm:200 vm200: disk scsi0 is on local storage local-lvm, not on ZFS"
    assert finding.fix.endswith("on pve01: qm disk move 200 scsi0 nas --delete 1")
    assert fix_problem(finding) == ""


@pytest.mark.parametrize(
    ("text", "why", "fix"),
    [
        (ZFS, "disk scsi0 is local and not replicated", "fab replication.create 200 pve02"),
        (
            SHARED + "hostpci0: 0000:01:00.0\n",
            "hostpci0 is a passed-through host device",
            "fab ha.add-rule home-200 --guests 200 --prefer pve01 --strict",
        ),
        ("scsi0: /dev/sdb,size=4G\n", "scsi0 uses the host path /dev/sdb", "fab replication.list"),
    ],
)
def test_the_finding_for_a_node_bound_ha_guest_names_the_cause_and_the_fix(text: str, why: str, fix: str) -> None:
    world = cluster()
    add_ha_vm(world, 200, text)

    (finding,) = findings_of(world)

    assert finding.evidence == (f"vm:200 vm200: {why}",)
    assert finding.fix.endswith(fix)
    assert fix_problem(finding) == ""


def test_a_node_bound_ha_guest_pinned_by_a_strict_rule_produces_no_finding() -> None:
    world = cluster()
    add_ha_vm(world, 200, SHARED + "hostpci0: 0000:01:00.0\n")
    world.node_affinity("gpu", "vm:200", "pve01", strict=True)

    assert findings_of(world) == ()


def test_a_partly_replicated_ha_guest_gets_a_replication_finding_and_no_ha_finding() -> None:
    world = cluster()
    add_ha_vm(world, 200, ZFS)
    world.job("200-0", "pve03")

    assert findings_of(world) == ()
    codes = [finding.code for finding in check_report(world.facts(*SECTIONS)).findings]
    assert codes == ["REP-W-0020"], "pve02 has no replica"


def test_cluster_check_reports_an_unreplicated_ha_guest_only_once() -> None:
    """If other guests are replicated, the replication checks also look for unreplicated guests."""
    world = cluster()
    world.job("300-0", "pve02")
    add_ha_vm(world, 200, ZFS)
    facts = world.facts(*SECTIONS)
    assert [finding.code for finding in check_report(facts).findings] == ["HAV-W-0034"]

    world.vm(201, "pve01", ZFS.format(201))
    assert [finding.code for finding in check_report(world.facts(*SECTIONS)).findings] == ["HAV-W-0034", "REP-I-0019"]


def test_cluster_check_reports_a_stopped_ha_service_only_once() -> None:
    world = cluster()
    world["pve02"].units["watchdog-mux"] = "inactive"
    facts = world.facts(*SECTIONS, HEALTH)

    assert [finding.code for finding in check_report(facts).findings] == ["HAV-W-0027"]
    assert [finding.code for finding in check_report(facts, only=["SVC"]).findings] == ["SVC-W-0001"]


def test_ha_status_includes_the_best_practice_and_replication_findings() -> None:
    world = cluster()
    assert ha_status_report(world.facts(*SECTIONS)).exit_code is ExitCode.OK
    add_ha_vm(world, 200, THICK)
    add_ha_vm(world, 201, ZFS)
    world.job("201-0", "pve02")

    report = ha_status_report(world.facts(*SECTIONS))

    assert [finding.code for finding in report.findings] == ["HAV-W-0034", "REP-W-0020"]
    assert report.exit_code is ExitCode.WARNING


def test_ha_status_replays_best_practice_findings_and_warns_if_a_recording_lacks_the_facts(tmp_path: Path) -> None:
    world = cluster()
    add_ha_vm(world, 200, THICK)
    for name, sections in (("new", (*SECTIONS, REPLICATION_CONFIG)), ("old", (HA,))):
        recording.save(world.poll(*sections, HA_HISTORY), tmp_path / name)
    new, old = (ha_status(replay_fleet(Environment({}, interactive=False), tmp_path / name)) for name in ("new", "old"))

    assert [finding.code for finding in new.findings] == ["HAV-W-0034"]
    assert [finding.code for finding in old.findings] == ["OUT-W-0003"]


def without_nas(world: World) -> None:
    text = str(world.answer("pve01", "replication-storages")[1]).replace(
        "nfs: nas\n", "nfs: nas\n\tnodes pve01,pve02\n"
    )
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, text, "")


def mapped(world: World) -> None:
    add_ha_vm(world, 200, SHARED + "hostpci0: mapping=gpu\n")
    for node in world.nodes.values():
        node.overrides["room-mappings"] = (0, "pci gpu\npci \tmap id=1,node=pve01\npci \tmap id=1,node=pve02\n", "")


@pytest.mark.parametrize(
    ("inject_fault", "message"),
    [
        (without_nas, FAILS.format("vm:100, vm:101", "a disk is on storage nas, which is not enabled on pve03")),
        (
            lambda world: set_storages(world, "pve03", down="nas"),
            FAILS.format("vm:100, vm:101", "storage nas is not active on pve03"),
        ),
        (mapped, FAILS.format("vm:200", "hostpci0 uses the resource mapping gpu, which has no device on pve03")),
    ],
)
def test_a_storage_or_mapping_missing_on_a_possible_ha_recovery_node_is_reported(
    inject_fault: Callable[[World], None], message: str
) -> None:
    world = cluster()
    inject_fault(world)
    assert finding_messages(world) == [message]

    world.node_affinity("here", "vm:100,vm:101,vm:200", "pve01,pve02", strict=True)
    assert finding_messages(world) == [], "the strict rule excludes pve03"


def test_a_storage_query_timeout_is_reported_as_unread_and_not_as_an_inactive_storage() -> None:
    world = cluster()
    world["pve03"].overrides["room-storages"] = (124, "", "")

    assert finding_messages(world) == ["could not read pvesm status on pve03: pvesm status timed out"]


def test_a_node_without_enough_memory_for_the_ha_guests_of_a_failed_node_is_reported() -> None:
    world = empty_cluster()
    add_ha_vm(world, 200, "memory: 60000\n")
    add_ha_vm(world, 201, "memory: 60000\n", "pve03")

    (finding,) = findings_of(world)

    assert (finding.code, finding.subject) == ("HAV-W-0039", "pve02")
    assert finding.message == (
        "if one of pve01, pve03 failed, HA would move guests with 58.6 GiB of memory to pve02, which has 48.0 GiB free"
    )
    assert finding.fix.endswith("fab ha.what-if --lost pve01")


def test_the_ha_memory_check_names_the_same_nodes_as_ha_what_if() -> None:
    world = empty_cluster(5)
    for vmid in range(200, 240):
        add_ha_vm(
            world, vmid, f"memory: {vmid % 7 * 4000 + 512}\n" + (ZFS if vmid % 9 == 0 else ""), f"pve0{vmid % 3 + 1}"
        )
    facts = world.facts(*SECTIONS)
    predicted = {
        (finding.subject, lost)
        for lost in world.nodes
        for finding in simulate_scenario(facts, Scenario(lost=(lost,))).findings
        if finding.code == "HAV-W-0039"
    }

    findings = [finding for finding in best_practice_findings(facts) if finding.code == "HAV-W-0039"]

    assert predicted
    assert {finding.subject for finding in findings} == {node for node, _ in predicted}
    assert all((finding.subject, finding.fix.rpartition(" ")[2]) in predicted for finding in findings)


@pytest.mark.parametrize(
    "inject_fault",
    [
        lambda world: world.die("pve03"),
        lambda world: world.maintenance("pve03"),
        lambda world: world.ha.manager.update(disarm={"state": "disarmed", "mode": "freeze"}),
    ],
)
def test_the_ha_memory_check_is_skipped_with_a_dead_or_maintenance_node_or_ha_disarmed(
    inject_fault: Callable[[World], None],
) -> None:
    world = cluster()
    add_ha_vm(world, 200, "memory: 60000\n")
    assert [finding.code for finding in findings_of(world)] == ["HAV-W-0039"]
    inject_fault(world)

    assert findings_of(world) == ()


def test_the_ha_memory_check_is_skipped_if_a_node_failure_would_lose_quorum() -> None:
    world = cluster(2)
    add_ha_vm(world, 200, "memory: 60000\n")

    assert findings_of(world) == ()


@pytest.mark.slow
def test_the_best_practice_checks_grow_linearly_with_the_guests() -> None:
    def operations(guests: int) -> int:
        world = empty_cluster(8)
        names = list(world.nodes)
        for vmid in range(1000, 1000 + guests):
            add_ha_vm(world, vmid, SHARED, names[vmid % 8])
            if vmid % 10 == 0:
                world.resource_affinity(f"apart{vmid}", "negative", f"vm:{vmid},vm:{vmid + 1}")
        facts = world.facts(*SECTIONS)

        def check() -> None:
            assert tuple(best_practice_findings(facts)) == ()

        return count_operations(check)

    # With fewer guests, any node has memory for all guests of another, and the check skips the forecast.
    assert operations(1120) <= 5 * operations(280)


def test_check_names_the_nodes_that_lack_the_hookscript_of_an_ha_guest() -> None:
    world = cluster()
    world.vm(200, "pve01", "hookscript: local:snippets/hook.sh\n", status="running")
    world.add("vm:200", "pve01")
    world["pve02"].overrides["room-files"] = (0, "executable local:snippets/hook.sh\nstorage local\n", "")

    (finding,) = ha_status_report(world.facts(*SECTIONS)).findings

    assert (finding.code, finding.subject) == ("HAV-W-0034", "pve03")
    assert finding.evidence == ("vm:200: hookscript needs local:snippets/hook.sh, which does not exist on pve03",)


def test_fix_that_moves_a_disk_first_names_the_snapshots_that_contain_it() -> None:
    world, disk = cluster(), THICK.format(200)
    add_ha_vm(world, 200, f"{disk}\n[earlier]\nmemory: 128\n\n[update]\n{disk}")

    (finding,) = findings_of(world)

    assert finding.fix.startswith("Before you move scsi0, delete the snapshots of guest 200 that contain it: update.")
    assert fix_problem(finding) == ""
