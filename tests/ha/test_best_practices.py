"""Would HA do its work if a node failed? Disks, devices and memory of its guests on the nodes that may take them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from pvefleet.app.on_node import replay_fleet
from pvefleet.cluster.membership import membership
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Finding
from pvefleet.facts import recording
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA, HA_HISTORY
from pvefleet.facts.health import HEALTH
from pvefleet.facts.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.room import ROOM
from pvefleet.fleet.environment import Environment
from pvefleet.ha.best_practices import best_practice_findings
from pvefleet.ha.status_command import ha_status, ha_status_report
from pvefleet.ha.what_if import Scenario, simulate_scenario
from pvefleet.status.check import check_report
from tests.support.fixes import objection
from tests.support.ha_world import HaWorld
from tests.support.operations import count_operations
from tests.support.replication_world import ReplicationWorld

SECTIONS = (HA, GUESTS, GUEST_CONFIGS, REPLICATION, ROOM)
STORAGES = "Name Type Status Total Used Available %\n{}"
SHARED = "memory: 2048\nscsi0: nas:vm-{}-disk-0,size=4G\n"
ZFS = "scsi0: local-zfs:vm-{}-disk-0,size=4G\n"
THICK = "scsi0: local-lvm:vm-{}-disk-0,size=4G\n"


class Cluster(ReplicationWorld, HaWorld):
    """Guests with disks and jobs, some of them under HA; every node has its storages."""

    def __init__(self, count: int = 3) -> None:
        super().__init__(count)
        for name in self.nodes:
            self.storages(name)

    def storages(self, name: str, *, down: str = "") -> None:
        """Let a node say that all of its storages work, but for one."""
        types = {"local": "dir", "local-zfs": "zfspool", "local-lvm": "lvmthin", "nas": "nfs"}
        rows = (f"{one} {kind} {'inactive' if one == down else 'active'} 9 1 8 1%\n" for one, kind in types.items())
        self[name].overrides["room-storages"] = (0, STORAGES.format("".join(rows)), "")

    def guest(self, vmid: int, text: str, node: str = "pve01") -> None:
        """A machine that runs under HA."""
        self.vm(vmid, node, text.format(vmid), status="running")
        self.add(f"vm:{vmid}", node)


def cluster(nodes: int = 3) -> Cluster:
    world = Cluster(nodes)
    world.guest(100, SHARED)
    world.guest(101, SHARED, "pve02")
    return world


def found(world: Cluster) -> Sequence[Finding]:
    facts = world.facts(*SECTIONS)
    return tuple(best_practice_findings(facts, membership(facts)))


def said(world: Cluster) -> list[str]:
    findings = found(world)
    assert [objection(one) for one in findings] == [""] * len(findings)
    return [one.message for one in findings]


def test_guests_on_shared_storage_with_room_everywhere_are_well() -> None:
    assert found(cluster()) == ()


def test_a_cluster_without_ha_is_not_judged() -> None:
    world = Cluster()
    world.vm(100, "pve01", "memory: 999999\nhostpci0: 0000:01:00.0\n" + THICK.format(100), status="running")
    assert found(world) == ()

    world.add("vm:100", "pve01", wanted="ignored", state=None)
    assert found(world) == (), "HA leaves it alone"


def test_many_guests_that_are_bound_to_their_nodes_are_one_finding() -> None:
    world = cluster()
    for vmid in range(200, 206):
        world.guest(vmid, THICK)

    (one,) = found(world)

    assert one.message == ("6 HA resources cannot start on another node: vm:200, vm:201, vm:202, vm:203 and 2 more")
    assert one.evidence[0] == "vm:200 vm200: disk scsi0 is on local storage local-lvm, which is not ZFS"
    assert one.fix.endswith("on pve01: qm disk move 200 scsi0 nas --delete 1")
    assert objection(one) == ""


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
def test_what_binds_a_guest_is_named(text: str, why: str, fix: str) -> None:
    world = cluster()
    world.guest(200, text)

    (one,) = found(world)

    assert one.evidence == (f"vm:200 vm200: {why}",)
    assert one.fix.endswith(fix)
    assert objection(one) == ""


def test_a_guest_that_a_strict_rule_holds_to_its_node_is_there_on_purpose() -> None:
    world = cluster()
    world.guest(200, SHARED + "hostpci0: 0000:01:00.0\n")
    world.node_affinity("gpu", "vm:200", "pve01", strict=True)

    assert found(world) == ()


def test_a_guest_with_copies_is_left_to_the_findings_of_replication() -> None:
    world = cluster()
    world.guest(200, ZFS)
    world.job("200-0", "pve03")

    assert found(world) == ()
    codes = [one.code for one in check_report(world.facts(*SECTIONS)).findings]
    assert codes == ["REP-W-0020"], "pve02 has no copy"


def test_a_guest_without_a_copy_is_told_once() -> None:
    """Where others are copied, replication names those that are not."""
    world = cluster()
    world.job("300-0", "pve02")
    world.guest(200, ZFS)
    facts = world.facts(*SECTIONS)
    assert [one.code for one in check_report(facts).findings] == ["HAV-W-0034"]

    world.vm(201, "pve01", ZFS.format(201))
    assert [one.code for one in check_report(world.facts(*SECTIONS)).findings] == ["HAV-W-0034", "REP-I-0019"]


def test_a_daemon_of_ha_that_is_down_is_told_once() -> None:
    world = cluster()
    world["pve02"].overrides |= {
        "ha-units": (3, "inactive\nactive\nactive\n", ""),
        "units": (0, "active\n" * 6 + "inactive\n", ""),
    }
    facts = world.facts(*SECTIONS, HEALTH)

    assert [one.code for one in check_report(facts).findings] == ["HAV-W-0027"]
    assert [one.code for one in check_report(facts, only=["SVC"]).findings] == ["SVC-W-0001"]


def test_ha_status_says_it_too() -> None:
    world = cluster()
    assert ha_status_report(world.facts(*SECTIONS)).exit_code is ExitCode.OK
    world.guest(200, THICK)
    world.guest(201, ZFS)
    world.job("201-0", "pve02")

    report = ha_status_report(world.facts(*SECTIONS))

    assert [one.code for one in report.findings] == ["HAV-W-0034", "REP-W-0020"]
    assert report.exit_code is ExitCode.WARNING


def test_ha_status_asks_for_it_and_an_older_recording_does_without(tmp_path: Path) -> None:
    world = cluster()
    world.guest(200, THICK)
    for name, sections in (("new", (*SECTIONS, REPLICATION_CONFIG)), ("old", (HA,))):
        recording.save(world.look(*sections, HA_HISTORY), tmp_path / name)
    new, old = (ha_status(replay_fleet(Environment({}, interactive=False), tmp_path / name)) for name in ("new", "old"))

    assert [one.code for one in new.findings] == ["HAV-W-0034"]
    assert [finding.code for finding in old.findings] == ["OUT-W-0003"]


def without_nas(world: Cluster) -> None:
    text = str(world.answer("pve01", "replication-storages")[1]).replace(
        "nfs: nas\n", "nfs: nas\n\tnodes pve01,pve02\n"
    )
    for node in world.nodes.values():
        node.overrides["replication-storages"] = (0, text, "")


def mapped(world: Cluster) -> None:
    world.guest(200, SHARED + "hostpci0: mapping=gpu\n")
    for node in world.nodes.values():
        node.overrides["room-mappings"] = (0, "pci gpu\npci \tmap id=1,node=pve01\npci \tmap id=1,node=pve02\n", "")


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (without_nas, "storage nas is not enabled on pve03, where HA may start vm:100, vm:101"),
        (
            lambda world: world.storages("pve03", down="nas"),
            "storage nas is not active on pve03, where HA may start vm:100, vm:101",
        ),
        (mapped, "resource mapping gpu has no device on pve03, where HA may start vm:200"),
    ],
)
def test_what_a_node_lacks_that_may_take_guests_is_named(spoil: Callable[[Cluster], None], message: str) -> None:
    world = cluster()
    spoil(world)
    assert said(world) == [message]

    world.node_affinity("here", "vm:100,vm:101,vm:200", "pve01,pve02", strict=True)
    assert said(world) == [], "no rule lets them go there"


def test_storages_that_were_not_read_are_no_fault_of_theirs() -> None:
    world = cluster()
    world["pve03"].overrides["room-storages"] = (124, "", "")

    assert said(world) == ["could not read pvesm status on pve03: pvesm status timed out"]


def test_nodes_that_could_not_take_the_guests_of_another_are_named() -> None:
    world = Cluster()
    world.guest(200, "memory: 60000\n")
    world.guest(201, "memory: 60000\n", "pve03")

    (one,) = found(world)

    assert (one.code, one.subject) == ("HAV-W-0039", "pve02")
    assert one.message == (
        "if one of pve01, pve03 failed, HA would move guests with 58.6 GiB of memory to pve02, which has 48.0 GiB free"
    )
    assert one.fix.endswith("fab ha.what-if --lost pve01")


def test_they_are_those_that_what_if_names() -> None:
    world = Cluster(5)
    for vmid in range(200, 240):
        world.guest(vmid, f"memory: {vmid % 7 * 4000 + 512}\n" + (ZFS if vmid % 9 == 0 else ""), f"pve0{vmid % 3 + 1}")
    facts = world.facts(*SECTIONS)
    foretold = {
        (one.subject, lost)
        for lost in world.nodes
        for one in simulate_scenario(facts, Scenario(lost=(lost,))).findings
        if one.code == "HAV-W-0039"
    }

    findings = [one for one in best_practice_findings(facts, membership(facts)) if one.code == "HAV-W-0039"]

    assert foretold
    assert {one.subject for one in findings} == {node for node, _ in foretold}
    assert all((one.subject, one.fix.rpartition(" ")[2]) in foretold for one in findings)


@pytest.mark.parametrize(
    "spoil",
    [
        lambda world: world.die("pve03"),
        lambda world: world.maintenance("pve03"),
        lambda world: world.ha.manager.update(disarm={"state": "disarmed", "mode": "freeze"}),
    ],
)
def test_a_cluster_that_is_not_whole_has_other_worries_than_room(spoil: Callable[[Cluster], None]) -> None:
    world = cluster()
    world.guest(200, "memory: 60000\n")
    assert [one.code for one in found(world)] == ["HAV-W-0039"]
    spoil(world)

    assert found(world) == ()


def test_without_a_majority_after_the_loss_nobody_starts_anything() -> None:
    world = cluster(2)
    world.guest(200, "memory: 60000\n")

    assert found(world) == ()


@pytest.mark.slow
def test_the_best_practice_checks_grow_linearly_with_the_guests() -> None:
    def operations(guests: int) -> int:
        world = Cluster(8)
        names = list(world.nodes)
        for vmid in range(1000, 1000 + guests):
            world.guest(vmid, SHARED, names[vmid % 8])
            if vmid % 10 == 0:
                world.resource_affinity(f"apart{vmid}", "negative", f"vm:{vmid},vm:{vmid + 1}")
        facts = world.facts(*SECTIONS)

        def check() -> None:
            assert tuple(best_practice_findings(facts, membership(facts))) == ()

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
