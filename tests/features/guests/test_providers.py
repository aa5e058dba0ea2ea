"""Test which node or guest provides a storage or the QDevice, and the forecasts and plans that depend on it."""

from __future__ import annotations

import re
import shutil
from pathlib import Path
from typing import Any

import pytest

from parsers import guest_conf, storage_cfg
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.on_node import recorded_fleet
from pvefleet.core.program import PROGRAM
from pvefleet.features.runbooks.drill_command import run_drill
from pvefleet.features.status.check import check_report, checked_sections
from pvefleet.model.storage_providers import HostIndex, Provider, storage_providers
from pvefleet.transport.environment import current_environment
from tests.support import restore_plans
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world
from tests.support.in_memory.state.backups import listing_with
from tests.support.in_memory.state.qdevice import QNETD_HOST, QDeviceModel
from tests.support.in_memory.world import World
from tests.support.pasting import run_pasted_command
from tests.support.providers import (
    NAS_ADDRESS,
    PVE02_ADDRESS,
    add_server_vm,
    replicate_nas_with_drbd,
    serve_nas_from_pve02,
)

COPIES = Path(__file__).parents[2] / "fixtures/providers"
NEIGHBOR_TABLE = COPIES.parent / "iproute2-neighbors/ip/several.out"
NODE, GUEST = Provider("pve02"), Provider("pve01", 150)
PROBABLE_NODE, PROBABLE_GUEST = Provider("pve02", is_certain=False), Provider("pve01", 150, is_certain=False)
POOL = "zfspool: tank\n\tpool tank\n\tnodes pve02\n\n"
BACKUP_ADDRESS = "192.0.2.50"
STALLED = "disk I/O hangs or fails while the storage server is down"


def report_of(world: World, arguments: str) -> Any:
    return run_pasted_command(world, f"{PROGRAM} {arguments}")


def codes(report: Any) -> set[str]:
    return {finding.code for finding in report.findings}


def blocking_codes(world: World, arguments: str) -> set[str]:
    return {finding.code for finding in report_of(world, arguments).blocking_findings}


def offline_fleet(name: str) -> Fleet:
    return recorded_fleet(current_environment(), {"offline": str(COPIES / name)})


def with_backup_server(world: World, address: str) -> World:
    """Add VM 120 on a local disk of pve02, whose only backup is on a backup server at *address*."""
    world.storage_cfg += f"\npbs: backup\n\tserver {address}\n\tdatastore main\n\tcontent backup\n"
    world.vm(120, "pve02", "memory: 512\nscsi0: local:120/vm-120-disk-0.raw,size=4G\n", status="stopped")
    for node in world.nodes.values():
        node.overrides["backups"] = listing_with("backup:backup/vm/120/2026-01-02T01:00:00Z", 120)
    return world


def drill_rows(world: World) -> dict[int, Any]:
    return {row.vmid: row for row in report_of(world, "runbook.drill --lost pve02").guests}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nfs: it\n\tserver 192.0.2.12\n", NODE),
        ("cifs: it\n\tserver PVE02\n", NODE),
        ("pbs: it\n\tserver pve02.example.com\n", PROBABLE_NODE),
        ("iscsi: it\n\tportal [2001:db8:0::12]:3260\n", NODE),
        ("iscsi: san\n\tportal 192.0.2.50:3260\n\nlvm: it\n\tbase san:0.0.0.scsi-36001\n\tshared 1\n", GUEST),
        ("pbs: it\n\tserver 2001:db8::50\n", GUEST),
        ("pbs: it\n\tserver backup.example.com\n", PROBABLE_GUEST),
        ("pbs: it\n\tserver localhost\n\tnodes pve02\n", NODE),
        ("pbs: it\n\tserver 127.0.0.1\n", None),
        ("nfs: it\n\tserver 192.0.2.1\n", None),
        ("nfs: it\n\tserver 172.17.0.1\n", None),
        ("rbd: it\n\tmonhost 192.0.2.12\n", None),
        (f"{POOL}dir: it\n\tpath /tank/dumps\n\tshared 1\n", PROBABLE_NODE),
        (f"{POOL}dir: it\n\tpath /tank/dumps\n\tshared 1\n\tis_mountpoint yes\n", None),
        (f"{POOL}dir: it\n\tpath /tank2/dumps\n\tshared 1\n", None),
    ],
)
def test_provider_is_found_by_the_names_and_addresses_of_nodes_and_guests(text: str, expected: Provider | None) -> None:
    nodes = {"pve01": ("pve01", "172.17.0.1"), "pve02": ("pve02", "192.0.2.12", "2001:db8::12", "172.17.0.1")}
    conf = guest_conf.read("hostname: backup\nnet0: name=eth0,gw=192.0.2.1,ip=192.0.2.50/24,ip6=2001:db8::50/64\n")
    storages = {storage.id: storage for storage in storage_cfg.read(text)}

    assert storage_providers(storages, HostIndex(nodes, [(GUEST, conf)])).get("it") == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("copy", "way", "obstacle"),
    [
        ("storage-served-by-node", "unknown", "storage share is provided by pve02"),
        ("backup-server-is-a-guest", "unknown", "backup storage backup is provided by guest 150 on pve02"),
        ("local-path-marked-shared", "unknown", "backup storage dumps may be provided by pve02"),
        ("backup-job-cannot-run", "unknown", "job nightly writes to storage nas, which is not available on pve02"),
        ("qdevice-is-a-guest", "ha", "HA: HA starts no guests without quorum"),
    ],
)
def test_offline_drill_promises_no_recovery_that_needs_the_lost_node(copy: str, way: str, obstacle: str) -> None:
    (row,) = (row for row in run_drill(offline_fleet(copy), "pve02").guests if row.vmid == 100)

    assert row.way == way
    assert obstacle in row.obstacles


@pytest.mark.slow
def test_offline_drill_promises_no_recovery_from_a_storage_that_may_be_local(tmp_path: Path) -> None:
    copy = shutil.copytree(COPIES / "storage-served-by-node", tmp_path / "pve")
    storage = re.search(r"scsi0: ([\w-]+):", (copy / "nodes/pve02/qemu-server/100.conf").read_text())[1]
    (copy / "storage.cfg").write_text(f"thirdparty: {storage}\n\tcontent images\n")

    (row,) = (row for row in run_drill(offline_fleet(str(copy)), "pve02").guests if row.vmid == 100)

    assert row.way == "unknown"


@pytest.mark.slow
def test_container_with_a_tun_device_recovers_on_another_node() -> None:
    rows = run_drill(offline_fleet("device-on-every-node"), "pve02").guests

    assert [(row.way, row.obstacles) for row in rows] == [("ha", ()), ("failover", ()), ("failover", ())]


@pytest.mark.slow
def test_check_does_not_count_a_job_whose_storage_is_not_available_on_the_node() -> None:
    def uncovered(copy: str) -> bool:
        return "BKP-I-0001" in codes(check_report(offline_fleet(copy).facts(*checked_sections())))

    assert uncovered("backup-job-cannot-run")
    assert not uncovered("device-on-every-node")


@pytest.mark.slow
def test_drill_loses_the_guests_whose_disks_the_lost_node_serves() -> None:
    report = report_of(serve_nas_from_pve02(make_drain_world()), "runbook.drill --lost pve02")

    assert {(row.way, row.obstacles) for row in report.guests} == {("none", ("storage nas is provided by pve02",))}
    assert [finding.affected for finding in report.findings if finding.code == "DRL-W-0008"] == [("110",)]


@pytest.mark.slow
@pytest.mark.parametrize(("server", "way"), [(PVE02_ADDRESS, "none"), ("10.77.0.3", "backup"), ("192.0.2.7", "backup")])
def test_drill_counts_a_backup_unless_the_lost_node_serves_it(server: str, way: str) -> None:
    assert drill_rows(with_backup_server(make_drain_world(), server))[120].way == way


@pytest.mark.slow
@pytest.mark.parametrize(
    ("disk", "way"), [("nas:150/vm-150-disk-0.raw", "backup"), ("local:150/vm-150-disk-0.raw", "none")]
)
def test_drill_counts_the_backups_of_a_guest_that_is_itself_recovered(disk: str, way: str) -> None:
    world = with_backup_server(make_drain_world(), BACKUP_ADDRESS)
    world.vm(150, "pve02", f"memory: 512\nscsi0: {disk},size=4G\nipconfig0: ip={BACKUP_ADDRESS}/24\n", status="running")

    row = drill_rows(world)[120]

    assert row.way == way
    assert bool(row.obstacles) == (way == "none")


@pytest.mark.slow
def test_what_if_does_not_recover_a_guest_onto_the_lost_storage() -> None:
    report = report_of(serve_nas_from_pve02(make_drain_world()), "ha.what-if --lost pve02")

    (row,) = (row for row in report.guests if row.vmid == 103)
    assert (row.fate, row.runs, row.why) == ("stuck", False, "storage nas is provided by pve02")
    assert "DRL-W-0008" in codes(report)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["node.shutdown pve02", "node.reboot pve02"])
def test_outage_of_the_nfs_server_is_not_planned_as_no_downtime(command: str) -> None:
    world = serve_nas_from_pve02(make_drain_world())

    assert blocking_codes(world, command) == {"DRN-W-0011"}
    impact = report_of(world, f"{command} --accept DRN-W-0011=planned").impact
    assert f"{STALLED}: VM 100, CT 102, VM 103, VM 110" in impact
    assert not any(line.startswith("no downtime") for line in impact)


@pytest.mark.slow
def test_plans_do_not_warn_while_the_storage_server_keeps_running() -> None:
    world = serve_nas_from_pve02(make_drain_world())

    assert blocking_codes(world, "node.drain pve02") == blocking_codes(world, "node.reboot pve03") == set()
    assert blocking_codes(with_backup_server(make_drain_world(), "10.77.0.3"), "node.reboot pve03") == set()


@pytest.mark.slow
def test_removal_of_the_nfs_server_is_refused() -> None:
    assert "DRN-W-0011" in blocking_codes(serve_nas_from_pve02(make_drain_world()), "cluster.remove pve02 --drain")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "startup", "warns"),
    [
        ("guest.shutdown 150", "", True),
        ("guest.stop 150", "", True),
        ("guest.reboot @all", "startup: order=0\n", True),
        ("guest.shutdown @all", "", True),
        ("guest.shutdown @all", "startup: order=0\n", False),
        ("guest.shutdown 100", "", False),
    ],
)
def test_stopping_a_storage_guest_warns_unless_its_clients_stop_first(command: str, startup: str, warns: bool) -> None:
    assert ("DRN-W-0011" in blocking_codes(add_server_vm(make_drain_world(), more=startup), command)) == warns


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "warns"),
    [("ha.set 150 --state stopped", True), ("ha.relocate 150 pve01", True), ("ha.migrate 150 pve01", False)],
)
def test_ha_commands_warn_if_they_stop_a_storage_guest(command: str, warns: bool) -> None:
    world = add_server_vm(make_drain_world())
    world.add("vm:150", "pve03")

    assert ("DRN-W-0011" in blocking_codes(world, command)) == warns


@pytest.mark.slow
def test_migration_warns_before_it_restarts_a_storage_container() -> None:
    world = make_drain_world()
    conf = f"memory: 512\nrootfs: local:150/vm-150-disk-0.raw,size=4G\nnet0: name=eth0,ip={NAS_ADDRESS}/24\n"
    world.ct(150, "pve03", conf, status="running")

    assert "DRN-W-0011" in blocking_codes(world, "guest.migrate 150 --to pve01")


@pytest.mark.slow
def test_drain_warns_before_it_shuts_down_a_storage_guest() -> None:
    world = add_server_vm(make_drain_world(), more="hostpci0: 0000:01:00.0\n")

    assert "DRN-W-0011" in blocking_codes(world, "node.drain pve03 --stop-rest")


@pytest.mark.slow
@pytest.mark.parametrize(("device", "expected"), [("hostpci0: 0000:01:00.0\n", {"VOT-E-0001"}), ("", set())])
def test_reboot_is_refused_if_the_qnetd_guest_goes_down_with_the_node(device: str, expected: set[str]) -> None:
    world = make_drain_world(2)
    world.device = QDeviceModel()
    world.vm(150, "pve02", f"{SHARED_DISK_CONF.format(150)}ipconfig0: ip={QNETD_HOST}/24\n{device}", status="running")

    assert blocking_codes(world, "node.reboot pve02 --stop-rest") == expected
    assert "HAV-E-0040" in codes(report_of(world, "ha.what-if --lost pve02"))
    assert "HAV-E-0040" not in codes(report_of(world, "ha.what-if --lost pve01"))


@pytest.mark.slow
def test_only_a_rolling_reboot_reports_that_it_cannot_judge_drbd() -> None:
    world = replicate_nas_with_drbd(make_drain_world())

    assert blocking_codes(world, "node.reboot pve01,pve02") == {"DRN-W-0012"}
    assert blocking_codes(world, "node.reboot pve02") == set()


@pytest.mark.slow
@pytest.mark.parametrize(("status", "warns"), [("running", True), ("stopped", False)])
def test_rollback_warns_before_it_stops_a_storage_guest(status: str, warns: bool) -> None:
    world, disk = make_drain_world(), "scsi0: local:150/vm-150-disk-0.qcow2,size=4G\n"
    conf = f"{disk}onboot: 1\nipconfig0: ip={NAS_ADDRESS}/24\nparent: one\n\n[one]\n{disk}snaptime: 1000\n"
    world.vm(150, "pve03", conf, status=status)

    assert ("DRN-W-0011" in blocking_codes(world, "snapshot.rollback 150 one")) == warns


@pytest.mark.slow
def test_restore_never_stops_a_running_storage_guest() -> None:
    world = add_server_vm(make_drain_world())
    world.backup(150)

    report = restore_plans.plan(world, "150").report

    (finding,) = (finding for finding in report.findings if finding.subject == "150")
    assert report.refusals
    assert "running" in finding.message
    assert not finding.acceptable


@pytest.mark.slow
@pytest.mark.parametrize(("mac", "warns"), [("BC:24:11:0A:0B:96", True), ("BC:24:11:0A:0B:97", False)])
def test_guest_that_sets_its_own_address_is_found_by_its_mac_address(mac: str, warns: bool) -> None:
    world = make_drain_world()
    world.vm(150, "pve03", f"scsi0: local:150/vm-150-disk-0.raw\nnet0: virtio={mac},bridge=vmbr0\n", status="running")
    world["pve01"].overrides["neighbors"] = (0, NEIGHBOR_TABLE.read_text(), "")

    assert ("DRN-W-0011" in blocking_codes(world, "guest.shutdown 150")) == warns
    assert ("DRL-W-0008" in codes(report_of(world, "runbook.drill --lost pve03"))) == warns
    assert ("DRL-W-0008" in codes(report_of(world, "ha.what-if --lost pve03"))) == warns
