"""The refusal of a drain names the remedy for each guest's own obstacle."""

from __future__ import annotations

import pytest

from pvefleet.core.finding import Finding
from pvefleet.engine.first_polls import first_poll
from pvefleet.features.maintenance.drain_plan import drain_findings
from pvefleet.features.maintenance.options import DrainOptions
from pvefleet.features.migration.guest_remedies import migration_hint
from pvefleet.features.migration.ha_migrate import MigrateGuest
from tests.support.drain_stage import SHARED_DISK_CONF, make_drain_world
from tests.support.fixes import fix_problem
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

BRIDGE = "net0: virtio=BC:24:11:00:00:01,bridge=vmbr7\n"
DEVICE = "hostpci0: 0000:01:00.0\n"


def refusal(world: World) -> Finding:
    (finding,) = drain_findings(world.facts(*first_poll("node.drain")), "pve02", DrainOptions())
    assert fix_problem(finding) == ""
    return finding


@pytest.mark.parametrize(
    ("lines", "commands"),
    [
        ("memory: 4000000\n", ["fab -H pve01 guest.list"]),
        (BRIDGE, ["ifreload -a"]),
        ("cores: 512\n", ["qm set 105 --sockets 1 --cores 16"]),
        ("cpu: host\n", ["qm set 105 --cpu kvm64"]),
        ("machine: pc-q35-99.0\n", ["fab node.update pve01 --plan"]),
        (DEVICE, ["qm set 105 --delete hostpci0"]),
        ("hostpci0: mapping=gpu\n", ["pvesh get /cluster/mapping/pci/gpu"]),
        ("scsi1: /dev/sdb\n", ["qm config 105"]),
        ("unused0: removed:105/vm-105-disk-1.raw\n", ["fab cluster.changes pve02"]),
        ("ide2: removed:iso/boot.iso,media=cdrom\n", ["qm set 105 --ide2 none,media=cdrom"]),
        ("sata0: local:iso/boot.iso,media=disk\n", ["qm config 105"]),
        ("scsi1: local:900/base-900-disk-0.qcow2/105/vm-105-disk-1.qcow2\n", ["pvesm status"]),
        ("hookscript: local:snippets/hook\n", ["pvesm path local:snippets/hook"]),
        ("lock: backup\n", ["fab guest.unlock 105"]),
        (
            DEVICE + "ide2: local:iso/a.iso,media=cdrom\n",
            ["qm set 105 --delete hostpci0", "qm set 105 --ide2 none,media=cdrom"],
        ),
    ],
    ids=lambda value: value.partition("\n")[0] if isinstance(value, str) else "",
)
def test_drain_refusal_suggests_the_matching_command_for_each_migration_obstacle(
    lines: str, commands: list[str]
) -> None:
    world = make_drain_world()
    world["pve02"].cpu_model = "Xeon 2"
    world.vm(105, "pve02", "scsi0: nas:105/vm-105-disk-0.qcow2,size=4G\n" + lines, status="running")

    assert list(refusal(world).commands[:-1]) == commands


def test_drain_refusal_gives_one_remedy_for_guests_with_the_same_obstacle() -> None:
    world = make_drain_world()
    for node in ("pve01", "pve03"):
        world[node].overrides["room-storages"] = (0, "Name Type Status Total Used Available %\n", "")

    finding = refusal(world)

    assert "Make storage nas available on pve01 for VM 100, CT 102, VM 103." in finding.fix
    assert finding.commands[:-1] == ("pvesm status --storage nas",)


def test_drain_refusal_suggests_ha_recover_for_an_ha_guest_in_the_error_state() -> None:
    world = make_drain_world()
    world.ha.manager["service_status"]["vm:103"]["state"] = "error"

    assert refusal(world).commands == ("fab ha.recover 103", "fab node.drain pve02 --plan")


def test_drain_refusal_suggests_ha_migrate_when_ha_would_choose_an_unsuitable_node() -> None:
    world = make_drain_world()
    world["pve03"].cpu_model = "Xeon 2"
    world.vm(103, "pve02", SHARED_DISK_CONF.format(103) + "cpu: host\n", status="running")

    assert refusal(world).commands[0] == "fab ha.migrate 103 pve01"


def test_ha_migrate_refusal_suggests_detaching_a_passed_through_device() -> None:
    world = make_drain_world()
    world.vm(103, "pve02", SHARED_DISK_CONF.format(103) + DEVICE, status="running")

    (finding,) = MigrateGuest("103", "pve03").findings(facts_for(MigrateGuest("103", "pve03"), world))

    assert (finding.commands, fix_problem(finding)) == (("qm set 103 --delete hostpci0",), "")


@pytest.mark.parametrize(
    ("volume", "command"),
    [
        ("local-zfs:vm-105-disk-0", "fab replication.create 105 pve01"),
        ("local:105/vm-105-disk-0.qcow2", "fab guest.shutdown 105"),
        ("local-lvm:vm-105-disk-0", "fab snapshot.list 105"),
    ],
)
def test_deleting_snapshots_is_advised_only_if_no_migration_can_keep_them(volume: str, command: str) -> None:
    world, disk = make_drain_world(), f"scsi0: {volume},size=4G\n"
    world["pve01"].overrides["room-storages"] = (124, "", "")  # Do not let the state of a storage decide.
    world.vm(105, "pve02", f"{disk}\n[update]\n{disk}", status="running")

    assert [
        step.command for step in migration_hint(world.facts(*first_poll("node.drain")), 105, "pve01") if step.command
    ] == [command]
