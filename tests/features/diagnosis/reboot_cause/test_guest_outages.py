"""``node.why`` says what an outage has cost each guest, and tells the events before the last one too."""

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.guest_outage import DataFate
from pvefleet.features.diagnosis.reboot_cause.report import Cause
from pvefleet.features.diagnosis.reboot_cause.view import reboot_cause_page
from tests.support.in_memory.node import NOW
from tests.support.outages import END, OutageWorld

BEFORE, AFTER = int(END) - 294, int(END) + 900
DISK, SALVAGED = "vm-100-disk-0", f"salvage-{BEFORE}-vm-100-disk-0"


def replicate(world, name, time, *nodes):
    world.pools.snapshot(name, f"__replicate_100-0_{time}__", NOW - time, *nodes)


def recovered():
    """HA has recovered VM 100 from pve02 on pve01. VM 101 has stayed, and was started after the boot."""
    world = OutageWorld().reboot().with_peer_log()
    world.vm(100, "pve01", f"name: <b>shop</b>\nscsi0: local-zfs:{DISK},size=4G\n", status="running")
    world.vm(101, "pve02", "name: mail\n", status="running")
    world.job("100-0", "pve02", on="pve01")
    message = "recover service 'vm:100' from fenced node 'pve02' to node 'pve01'"
    world.journal["pve01"] = f"{END + 130:.6f} pve01 pve-ha-crm[9]: {message}\n"
    for node, vmid, time in (("pve01", 100, END + 146), ("pve02", 101, END - 5000), ("pve02", 101, END + 206)):
        world.finished_task(node, "qmstart", vmid, at=time)
    return world


def not_salvaged(world):
    replicate(world, DISK, BEFORE, "pve01", "pve02")


def salvaged(world):
    replicate(world, SALVAGED, BEFORE, "pve02")
    replicate(world, DISK, AFTER, "pve01", "pve02")
    world.pools.volume("pve02", DISK).created = AFTER


def deleted(world):
    salvaged(world)
    del world.pools.volumes["pve02"][f"rpool/data/{SALVAGED}"]


def overwritten(world):
    replicate(world, DISK, AFTER, "pve01", "pve02")


def not_imported(world):
    salvaged(world)
    world.pools.unavailable["pve02", "rpool"] = ""


def unread(world):
    overwritten(world)
    world.override("disk-ages", (124, "", ""))


@pytest.mark.parametrize(
    ("later", "fate", "lost_seconds"),
    [
        (not_salvaged, DataFate.ON_NODE, 300),
        (salvaged, DataFate.KEPT, 300),
        (deleted, DataFate.REMOVED, None),
        (overwritten, DataFate.OVERWRITTEN, None),
        (not_imported, DataFate.UNKNOWN, None),
        (unread, DataFate.UNKNOWN, None),
    ],
)
def test_each_guest_has_its_recovery_its_downtime_and_the_fate_of_its_writes(later, fate, lost_seconds):
    world = recovered()
    later(world)

    moved, stayed = world.why().boots[0].guests

    assert (moved.recovered_by, moved.node, moved.up_at - moved.down_at) == ("HA", "pve01", 140)
    assert (moved.fate, moved.lost_seconds) == (fate, lost_seconds)
    assert (stayed.recovered_by, stayed.up_at - stayed.down_at, stayed.fate) == ("", 200, DataFate.NONE_LOST)


def test_the_page_has_the_same_figures():
    world = recovered()
    salvaged(world)

    page = reboot_cause_page(world.why())

    assert all(text in page for text in ("recovered on pve01 by HA", "about 300 s", f"kept in rpool/data/{SALVAGED}"))
    assert "<b>shop" not in page


def test_a_shutdown_after_a_long_nic_hang_is_not_reported_as_just_a_clean_shutdown():
    lines = [
        (-25, "kernel", "e1000e 0000:0b:00.0 eno1: Detected Hardware Unit Hang:"),
        (-21, "systemd-logind", "Power key pressed short."),
        (-20, "systemd-logind", "System is powering down."),
        (0, "systemd", "Shutting down."),
        (0, "systemd-journald", "Journal stopped"),
    ]
    lost = [
        (-3000, "corosync", "  [TOTEM ] A new membership (1.40) was formed. Members left: 2"),
        (-3000, "corosync", "  [TOTEM ] Failed to receive the leave message. failed: 2"),
    ]

    report = OutageWorld().reboot(lines).with_peer_log(lost).why()

    verdict = report.boots[0].verdict
    assert (verdict.cause, report.exit_code) == (Cause.SHUTDOWN, ExitCode.WARNING)
    assert "had dropped out of the cluster 50m before" in verdict.summary
    assert "NIC hang" in verdict.details[0]
