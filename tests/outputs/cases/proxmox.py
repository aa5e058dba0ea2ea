"""Cases for the programs of Proxmox VE, and for the Perl code that pvefleet runs on its libraries."""

from __future__ import annotations

from collections.abc import Sequence
from unittest.mock import Mock, patch

from pvefleet.facts.backup.backups import RESTORE_POINTS
from pvefleet.facts.guests.held import RECORD
from pvefleet.facts.guests.room import STORAGE_STATES
from pvefleet.facts.host import machine
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.storage.plugin_sharing import PLUGIN_SHARING
from pvefleet.facts.storage.separate_storages import SEPARATE_STORAGES
from pvefleet.features.failover.start_steps import EJECT_MISSING_MEDIA
from pvefleet.features.recovery.guest_restore import trial_program
from pvefleet.features.recovery.sources.node_restore import HELD_VOLUMES
from pvefleet.features.snapshots.sources.qemu_versions import QEMU_VERSIONS
from tests.outputs.case import Unknown, empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode

FAILED = ProblemKind.FAILED
_AVAILABLE_KIB = {"ceph": 9524388, "local-btrfs": 1870080, "local-lvm": 3134403, "nas": 4994304, "san": 8384512}


@reads(rows("pve-9.2/pveversion--9.2.11", "9.2.11"))
def version(node: ReplayNode) -> object:
    return known(machine.version(node.answers(*machine.SOURCES))).version


@reads(rows("pve-9.2/kvm/version", (10, 0)))
def qemu_version(node: ReplayNode) -> object:
    return known(node.facts(QEMU_VERSIONS)).installed


@reads(
    rows("pve-8.4/pvesm_status--maintenance", {"local": 4138356, "local-zfs": 104857348}),
    rows("pve-9.2/pvesm/status", _AVAILABLE_KIB | {"local": 4958768}),
    failing("pve-9.2/pvesm/status-no-pmxcfs-access", FAILED),
)
def storage_states(node: ReplayNode) -> object:
    return {row.name: row.available for row in known(node.facts(STORAGE_STATES)) if row.status == "active"}


@reads(rows("pve-9.2/perl/storage-states", _AVAILABLE_KIB | {"local": 4958748}))
def separate_storage_states(node: ReplayNode) -> object:
    node.slowdown = 8
    states = known(STORAGE_STATES.parse(node.answers(*SEPARATE_STORAGES.sources)))
    return {row.name: row.available for row in states if row.status == "active"}


@reads(rows("pve-9.2/perl/sharing", {"ceph", "nas", "san"}))
def shared_storages(node: ReplayNode) -> object:
    node.write("/usr/share/perl5/PVE/Storage/Custom/Plugin.pm")
    return {storage for storage, is_shared in known(node.facts(PLUGIN_SHARING)).items() if is_shared}


@reads(
    rows("pve-9.2/pvesm/list-lvm-thin", {"local-lvm": {"local-lvm:vm-100-disk-0", "local-lvm:vm-2001-disk-0"}}),
    rows(
        "pve-9.2/pvesm/list-nfs pve-9.2/pvesm/list-rbd",
        {"nas": {"nas:310/vm-310-disk-0.qcow2"}, "ceph": {"ceph:vm-310-disk-0"}},
    ),
    rows("pve-9.2/pvesm/list-backup pve-9.2/pvesm/list-iso", {"nas": set(), "local": {"local:iso/a.iso"}}),
    empty("pve-9.2/pvesm/list-none", {"local": set()}),
    failing("pve-9.2/pvesm/list-unknown-storage", {}),
)
def volumes_of_held_guests(node: ReplayNode) -> object:
    node.write(RECORD)
    disks = (f"scsi{number}: {capture.argv[-1]}:disk\n" for number, capture in enumerate(node.captures))
    node.write("/etc/pve/local/qemu-server/100.conf", "".join(disks))
    return known(node.facts(HELD_VOLUMES)).by_storage


@reads(
    rows("pve-9.2/pvesh/backups", [(2001, "lxc", 1113871)]),
    empty("pve-9.2/pvesh/backups-none", []),
    failing("pve-9.2/pvesh/backups-unknown-storage", "storage 'nosuch' does not exist"),
)
def backups(node: ReplayNode) -> object:
    storage = node.captures[0].argv[2].split("/")[-2]
    node.write("/etc/pve/.members")
    unused = "" if storage == "local" else "dir: local\n\tcontent iso\n\n"
    node.write("/etc/pve/storage.cfg", f"{unused}dir: {storage}\n\tcontent backup\n")
    (listing,) = known(node.facts(RESTORE_POINTS)).listings
    return listing.error or [(backup.vmid, backup.type, backup.size) for backup in listing.backups]


@reads(empty("pve-9.2/qm/config-no-media", ""), failing("pve-9.2/qm/config-missing", ""))
def ejected_media(node: ReplayNode) -> object:
    print_changes = 'qm() { if [ "$1" = set ]; then echo "$@"; else command qm "$@"; fi; }\n'
    return node.shell(f"program=qm id=$1\n{print_changes}{EJECT_MISSING_MEDIA}", node.captures[0].argv[-1]).text


def _trial_host(node: ReplayNode) -> Mock:
    """Return the host of a restore test, which merges a program's two outputs."""

    def run(argv: Sequence[str], *_arguments: object, **_options: object) -> str:
        result = node.run(tuple(argv))
        if result.exit:
            raise Unknown(FAILED, result.error_text)
        return (result.error_text + result.text).strip()

    return Mock(run=Mock(side_effect=run))


@reads(
    rows("pve-9.2/perl/volumes", ["nas:310/vm-310-disk-0.qcow2"]),
    empty("pve-9.2/perl/volumes-none", []),
    failing("pve-9.2/perl/volumes-unknown-storage", FAILED),
)
def volumes_of_a_test_guest(node: ReplayNode) -> object:
    *_, storage, vmid = node.captures[0].argv
    return trial_program._volumes(_trial_host(node), Mock(plan=Mock(storage=storage, test_id=int(vmid))))


@reads(
    rows("pve-9.2/guest_status--qm-running", "running"),
    rows("pve-9.2/guest_status--qm-stopped", "stopped"),
    rows("pve-9.2/guest_status--pct", "stopped"),
    failing("pve-9.2/qm/status-missing", FAILED),
    failing("pve-9.2/pct/status-missing", FAILED),
)
def status_of_a_test_guest(node: ReplayNode) -> object:
    program, _, vmid = node.captures[0].argv
    return trial_program._status(_trial_host(node), Mock(plan=Mock(program=program, test_id=int(vmid))))


@reads(
    rows("pve-9.2/pvesm/path", "/mnt/pve/nas/images/310/vm-310-disk-0.qcow2"),
    failing("pve-9.2/pvesm/path-unknown-storage", FAILED),
)
def path_of_the_verified_file(node: ReplayNode) -> object:
    host = _trial_host(node)
    with patch.object(trial_program, "check_command", return_value=("echo",)):
        trial_program._verify_archive(host, Mock(plan=Mock(archive=node.captures[0].argv[-1])))
    return host.run.call_args.args[0][-1]
