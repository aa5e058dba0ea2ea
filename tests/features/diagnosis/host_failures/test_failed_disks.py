"""A disk or pool that fails or hangs. The pool layouts are invented, in the format of ``zpool status``.

pvefleet does not name the cause if a pool is not imported, or if its import panics or hangs. A deadlock in ZFS is
reported only if ``zpool status`` hangs.
"""

from __future__ import annotations

from tests.support import disk_faults as faults
from tests.support.disk_faults import disk_findings, host_with_disks

MISSING_DISK = """\
  pool: rpool
 state: DEGRADED
status: The parser skips this text,
\twhich can have several lines.
action: It skips this text too.
   see: https://zfs.example.org/messages
  scan: scrub in progress since Sun Jan 10 00:24:03 2027
\t212G / 640G scanned at 905M/s, 96.0G / 640G issued at 410M/s
\t0B repaired, 15.00% done, 00:22:38 to go
config:

\tNAME                     STATE     READ WRITE CKSUM
\trpool                    DEGRADED     0     0     0
\t  mirror-0               ONLINE       0     0     0
\t    sdg3                 ONLINE       0     0     0
\t    sdh3                 ONLINE       0     0     0
\t  mirror-1               DEGRADED     0     0     0
\t    sdk                  ONLINE       0     0     0
\t    6203918475520937164  UNAVAIL      0     0     0  was /dev/sdm1
\tlogs\t
\t  pmem0                  ONLINE       0     0     0
\tcache
\t  sdp                    ONLINE       0     0     0

errors: No known data errors
"""
RESILVER = """\
  pool: rpool
 state: DEGRADED
  scan: resilver in progress since Tue Jan 12 09:41:27 2027
\t1.10T / 1.50T scanned at 620M/s, 900G / 1.50T issued at 495M/s
\t298G resilvered, 58.59% done, 00:21:55 to go
config:

\tNAME             STATE     READ WRITE CKSUM
\trpool            DEGRADED     0     0     0
\t  raidz1-0       DEGRADED     0     0     0
\t    replacing-0  DEGRADED     0     0     0
\t      old        OFFLINE      0     0     0
\t      sdg        ONLINE       0     0     0  (resilvering)
\t    sdh          ONLINE       0     0     0
\t    sdk          ONLINE       0     0     0
\t  mirror-1       DEGRADED     0     0     0
\t    sdm          ONLINE       0     0     0
\t    sdn          OFFLINE      0     0     0
\tlogs
\t  pmem0          ONLINE       0     0     0

errors: No known data errors
"""


def test_a_missing_disk_is_named_by_its_former_path() -> None:
    """After a disk has been pulled, ZFS lists it by its GUID."""
    world = host_with_disks()
    faults.set_pool_state(world, "DEGRADED", MISSING_DISK)
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 is degraded: /dev/sdm1 is UNAVAIL"
    assert finding.evidence == (
        "6203918475520937164: UNAVAIL, was /dev/sdm1",
        "guests at risk: 100 (storages local, local-zfs)",
    )


def test_pending_sectors_name_the_disk_on_which_reads_hang() -> None:
    world = host_with_disks()
    faults.set_disk_state(world, "sdf", smart=faults.ata_smart_output(pending=37))
    (finding,) = disk_findings(world)

    assert (finding.message, finding.affected) == ("disk sdf on pve01 has 37 unreadable sectors", ("100",))

    world = host_with_disks()
    faults.set_pool_state(world, "DEGRADED", RESILVER)
    (finding,) = disk_findings(world)

    assert finding.fix.startswith("Do not remove a disk until the resilver has finished")


def test_a_pool_that_io_errors_suspended_is_named_with_its_disk() -> None:
    """The kernel log names the disk."""
    world = host_with_disks()
    faults.set_pool_state(
        world, "SUSPENDED", "[7.5] zio pool=rpool vdev=/dev/sdx1 error=5 type=2 offset=0 size=4096 flags=1\n"
    )
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 is SUSPENDED"
    assert finding.evidence == ("I/O errors on /dev/sdx1", "guests at risk: 100 (storages local, local-zfs)")


def test_disk_that_the_kernel_has_set_offline_is_reported_with_its_guests() -> None:
    world = host_with_disks()
    faults.set_disk_state(world, "sdf", "offline")
    (finding,) = disk_findings(world)

    assert (finding.message, finding.affected) == ("disk sdf on pve01 is offline", ("100",))


def test_a_pool_whose_commands_hang_is_named_but_not_its_bad_drive() -> None:
    """The pool still reports ONLINE."""
    world = host_with_disks()
    faults.set_pool_state(world, "ONLINE", status=137)
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 does not respond: zpool status timed out"
