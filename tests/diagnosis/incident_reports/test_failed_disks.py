"""Public reports of a disk or pool that fails or hangs.

pvefleet does not name the cause in these reports:

- openfoodfacts-infrastructure, 2022-03-off2-PCI-NVMe-problems.md: the host powers off, and its pool is not imported.
- openzfs/zfs#16352 and #6244: the import panics or hangs, so the pool has no state yet.
- openzfs/zfs#9693, #9800, #9172, #15283 and #9130: deadlocks in ZFS. The pool is named only if ``zpool status`` hangs.
"""

from __future__ import annotations

from tests.support import disk_faults as faults
from tests.support.disk_faults import disk_findings, host_with_disks

MISSING_DISK = """\
  pool: rpool
 state: DEGRADED
status: One or more devices could not be used because the label is missing or
\tinvalid.  Sufficient replicas exist for the pool to continue
\tfunctioning in a degraded state.
action: Replace the device using 'zpool replace'.
   see: https://openzfs.github.io/openzfs-docs/msg/ZFS-8000-4J
  scan: scrub in progress since Sun Jul 16 23:21:45 2023
\t6.99T scanned at 1.20G/s, 6.68T issued at 0B/s, 32.1T total
\t0B repaired, 20.80% done, no estimated completion time
config:

\tNAME                      STATE     READ WRITE CKSUM
\trpool                     DEGRADED     0     0     0
\t  raidz2-0                DEGRADED     0     0     0
\t    sda                   ONLINE       0     0     0
\t    sdb                   ONLINE       0     0     0
\t    17844476680277185950  UNAVAIL      0     0     0  was /dev/sdc1
\t    sdd                   ONLINE       0     0     0
\t    sde                   ONLINE       0     0     0
\t    sdf                   ONLINE       0     0     0
\tlogs\t
\t  nvme0n1p4               ONLINE       0     0     0
\tcache
\t  nvme0n1p5               ONLINE       0     0     0

errors: No known data errors
"""
RESILVER = """\
  pool: rpool
 state: DEGRADED
status: One or more devices is currently being resilvered.  The pool will
\tcontinue to function, possibly in a degraded state.
action: Wait for the resilver to complete.
  scan: resilver in progress since Wed Nov 29 11:53:46 2023
\t14.2T scanned out of 37.5T at 775M/s, 8h45m to go
\t2.24T resilvered, 37.87% done
config:

\tNAME             STATE     READ WRITE CKSUM
\trpool            DEGRADED     0     0     0
\t  raidz2-0       DEGRADED     0     0     0
\t    sda          ONLINE       0     0     0
\t    sdb          OFFLINE      0     0     0
\t    sdc          ONLINE       0     0     0
\t    sdd          ONLINE       0     0     0
\t    sde          ONLINE       0     0     0
\t    replacing-5  DEGRADED     0     0     0
\t      old        OFFLINE      0     0     0
\t      sdf        ONLINE       0     0     0
\tlogs
\t  nvme0n1p4      ONLINE       0     0     0
\tcache
\t  nvme0n1p5      ONLINE       0     0     0

errors: No known data errors
"""


def test_a_missing_disk_is_named_by_its_former_path() -> None:
    """openfoodfacts-infrastructure, docs/reports/2023-07-16-ovh3-sdc-broken.md, with its ``zpool status``.

    That output was taken after the disk had been pulled. Before, the disk had only two entries in its ATA error log,
    which pvefleet does not read.
    """
    world = host_with_disks()
    faults.set_pool_state(world, "DEGRADED", MISSING_DISK)
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 is degraded: /dev/sdc1 is UNAVAIL"
    assert finding.evidence == (
        "17844476680277185950: UNAVAIL, was /dev/sdc1",
        "guests at risk: 100 (storages local, local-zfs)",
    )


def test_pending_sectors_name_the_disk_on_which_reads_hang() -> None:
    """openfoodfacts-infrastructure, docs/reports/2023-11-28-ovh3-sdf-broken.md: smartd's count, and the resilver."""
    world = host_with_disks()
    faults.set_disk_state(world, "sdf", smart=faults.ata_smart_output(pending=8))
    (finding,) = disk_findings(world)

    assert (finding.message, finding.affected) == ("disk sdf on pve01 has 8 unreadable sectors", ("100",))

    world = host_with_disks()
    faults.set_pool_state(world, "DEGRADED", RESILVER)
    (finding,) = disk_findings(world)

    assert finding.fix.startswith("Do not remove a disk until the resilver has finished")


def test_a_pool_that_usb_errors_suspended_is_named_with_its_disk() -> None:
    """homeiac/home, docs/rca/RCA-Voice-PE-Ollama-Outage-2026-01-01.md. The kernel line is assumed, in ZFS's format."""
    world = host_with_disks()
    faults.set_pool_state(
        world, "SUSPENDED", "[7.5] zio pool=rpool vdev=/dev/sdx1 error=5 type=2 offset=0 size=4096 flags=1\n"
    )
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 is SUSPENDED"
    assert finding.evidence == ("I/O errors on /dev/sdx1", "guests at risk: 100 (storages local, local-zfs)")


def test_disk_that_the_kernel_has_set_offline_is_reported_with_its_guests() -> None:
    """osm-fr/infrastructure#109. The report has only the kernel's "rejecting I/O to offline device"."""
    world = host_with_disks()
    faults.set_disk_state(world, "sdf", "offline")
    (finding,) = disk_findings(world)

    assert (finding.message, finding.affected) == ("disk sdf on pve01 is offline", ("100",))


def test_a_pool_whose_commands_hang_is_named_but_not_its_bad_drive() -> None:
    """openzfs/zfs#18648. The report does not give the state of the pool; ONLINE is assumed."""
    world = host_with_disks()
    faults.set_pool_state(world, "ONLINE", status=137)
    (finding,) = disk_findings(world)

    assert finding.message == "ZFS pool rpool on pve01 does not respond: zpool status timed out"
