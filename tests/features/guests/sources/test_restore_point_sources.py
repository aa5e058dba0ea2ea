"""The scripts that list restore points and read the configurations in backups, run on files and captured output."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.backup.backups import (
    RESTORE_POINTS,
    SERVER_LIST_SECONDS,
    SERVERS_LISTED_ONCE,
    StorageListing,
    Verification,
    server_snapshots_of,
)
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.section import PollAnswers, Section
from pvefleet.facts.sources import ParseCache, Source, scaled_timeout
from pvefleet.features.guests.sources.archive_configs import (
    ArchiveConfig,
    DiskContent,
    archive_configs_source,
    parse_archive_config,
    parse_archive_configs,
)
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked

CAPTURES = Path(__file__).parents[3] / "lab/pve/fixtures/backup"
STORAGE_CFG = """\
dir: local
\tpath /var/lib/vz
\tcontent iso,backup
zfspool: tank
\tcontent images
pbs: vault
\tencryption-key 3f:a0
dir: usb
\tdisable
\tcontent backup
nfs: elsewhere
\tcontent backup
\tnodes pve03
"""
SNAPSHOT = {"volid": "vault:backup/vm/100/2026-11-20T21:00:01Z", "format": "pbs-vm", "subtype": "qemu", "vmid": 100}
VM_WITH_DISKS = """\
efidisk0: tank:vm-100-disk-3,size=1M
ide0: local:iso/debian.iso,media=cdrom,size=700M
ide2: tank:vm-100-cloudinit,media=cdrom
scsi0: tank:vm-100-disk-0,size=32G
scsi1: file=tank:vm-100-disk-1,backup=no,size=1T
scsi2: /dev/disk/by-id/ata-x,size=1024M
#qmdump#map:scsi0:drive-scsi0:tank:raw:
#qmdump#map:scsi2:drive-scsi2::raw:
"""


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for directory in ("pve/priv/storage", "bin", "lib/PVE"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "pve/storage.cfg").write_text(STORAGE_CFG)
    (tmp_path / "pve/local").symlink_to("nodes/pve01")
    for command, script in (("pvesh", '. ./list-"$(echo "$2" | cut -d / -f 5)"'), ("pvesm", 'cat "${2#*:}"')):
        (tmp_path / "bin" / command).write_text(f"#!/bin/sh\ncd {tmp_path}\n{script}\n")
        (tmp_path / "bin" / command).chmod(0o755)
    (tmp_path / "list-local").write_text(f"cat {CAPTURES}/pvesh-content.out")
    (tmp_path / "list-vault").write_text("echo '[]'")
    return tmp_path


def answers(node: Path, source: Source, timeouts: dict[int, int]) -> PollAnswers:
    shell = source.shell.replace("/etc/pve", f"{node}/pve").replace(" iflag=direct", "")
    for seconds, shorter in timeouts.items():
        shell = shell.replace(scaled_timeout(seconds), str(shorter))
        shell = shell.replace(f"SECONDS={seconds}\n", f"SECONDS={shorter}\n")
    result = run_sources(replace(source, shell=f"export PATH={node}/bin:$PATH PERL5LIB={node}/lib\n{shell}"))
    return PollAnswers.from_answers(result, frozenset(), ParseCache())


def listings(node: Path, seconds: int = 40, section: Section = RESTORE_POINTS) -> dict[str, StorageListing]:
    parsed = RESTORE_POINTS.parse(answers(node, section.sources[0], {40: seconds, SERVER_LIST_SECONDS: seconds}))
    assert parsed.or_none is not None, parsed
    assert parsed.value.disabled == ("usb",)
    assert parsed.value.delegated == ()
    return {listing.storage: listing for listing in parsed.value.listings}


def configs(node: Path, *volids: str, seconds: int = 20) -> dict[str, Seen[ArchiveConfig]]:
    read = answers(node, archive_configs_source(volids), {20: seconds})
    assert "SECRET" not in repr(read)
    return parse_archive_configs(read, dict.fromkeys(volids, "qemu"))


def test_real_pvesh_backup_listing_gives_times_notes_and_protection(node: Path) -> None:
    found = listings(node)

    assert list(found) == ["local", "vault"]
    assert [(backup.vmid, backup.taken, backup.notes, backup.protected) for backup in found["local"].backups or ()] == [
        (100, 1798370003, "", True),
        (110, 1798369986, "shop", False),
        (111, 1767225600, "", False),
        (112, 1767225600, "", False),
    ]
    assert found["local"].undated == {"local:backup/vzdump-qemu-110-keep.vma.zst": 110}


def test_a_backup_server_gives_verification_and_keys_but_no_secret(node: Path) -> None:
    finished = SNAPSHOT | {"ctime": 5, "size": 99, "encrypted": "3f:a0", "verification": {"state": "failed"}}
    (node / "list-vault").write_text(f"echo '{json.dumps([finished, SNAPSHOT | {'ctime': 6, 'size': 1}])}'")
    without = listings(node)["vault"]
    (node / "pve/priv/storage/vault.pw").write_text("SECRET\n")
    (node / "pve/priv/storage/vault.enc").write_text('{"kdf":null,"data":"SECRET","fingerprint":"3f:a0"}')
    complete = listings(node)["vault"]

    assert (without.key, without.expects_key, without.lacks_password, without.shared) == ("", True, True, True)
    assert (complete.key, complete.lacks_password) == ("3f:a0", False)
    assert [(backup.verification, backup.key) for backup in complete.backups or ()] == [(Verification.FAILED, "3f:a0")]
    assert "SECRET" not in repr(answers(node, RESTORE_POINTS.sources[0], {}))


@pytest.mark.parametrize(
    ("script", "error"),
    [
        ("exec sleep 60", "the listing timed out"),
        ("echo 'connection refused' >&2; exit 255", "connection refused"),
        ("true", "the output of pvesh could not be parsed"),
        ("echo '{}'", "the output of pvesh could not be parsed"),
    ],
)
def test_backup_storage_that_cannot_be_listed_is_unknown_and_does_not_affect_the_others(
    node: Path, script: str, error: str
) -> None:
    (node / "list-vault").write_text(script)

    found = listings(node, seconds=3 if "sleep" in script else 40)

    assert (found["vault"].backups, found["vault"].error) == (None, error)
    assert found["local"].backups


def test_a_backup_server_lists_only_the_named_guests(node: Path) -> None:
    item = json.dumps(SNAPSHOT | {"ctime": 5, "size": 99, "vmid": "VMID"}).replace('"VMID"', "%s")
    (node / "list-vault").write_text(f'[ "$7" = --vmid ] && printf \'[{item}]\' "$8"')
    section = server_snapshots_of((102, 100))

    found = listings(node, section=section)

    assert [backup.vmid for backup in found["vault"].backups or ()] == [100, 102]
    assert len(found["local"].backups or ()) + len(found["local"].undated) == 5
    assert section.sources[0] in script_for_sections(RESTORE_POINTS, section).sources


@pytest.mark.parametrize(("first_member", "arguments"), [("pve01", ""), ("pve02", "--vmid 999999999")])
def test_only_the_first_member_lists_all_snapshots_of_a_backup_server(
    node: Path, first_member: str, arguments: str
) -> None:
    (node / "pve/.members").write_text(f'  "{first_member}": {{ "id": 1, "online": 1 }}\n')
    (node / "list-vault").write_text('echo "$7 $8" >arguments; echo "[]"')

    found = listings(node, section=SERVERS_LISTED_ONCE)["vault"]

    assert (node / "arguments").read_text().strip() == arguments
    assert (found.is_delegated, found.backups) == ((True, None) if arguments else (False, ()))
    assert SERVERS_LISTED_ONCE.sources[0] in script_for_sections(RESTORE_POINTS, SERVERS_LISTED_ONCE).sources


def test_backup_server_listing_timeout_exceeds_the_120_seconds_that_proxmox_ve_waits() -> None:
    assert RESTORE_POINTS.sources[0].seconds > SERVER_LIST_SECONDS > 120


def test_archive_config_source_loads_the_storage_library_once_and_isolates_a_hung_archive(node: Path) -> None:
    (node / "lib/PVE/Storage.pm").write_text(
        f"""package PVE::Storage; system("echo loaded >>{node}/loads");
        sub PVE::Cluster::cfs_update {{}} sub config {{ {{}} }}
        sub extract_vzdump_config {{
          sleep 60 if $_[1] =~ /^hung/; die "ERROR: no configuration\\n" if $_[1] =~ /bad/;
          return "#SECRET\\ncipassword: SECRET\\nname: vm" . ($_[1] =~ s/.*://r) . "\\n" }} 1;"""
    )
    good = [f"nas:{number}" for number in range(30)]

    found = configs(node, "hung:1", "nas:bad", *good, seconds=3)

    assert [found[volid].value.name for volid in good] == [f"vm{number}" for number in range(30)]
    assert found["hung:1"].kind is ProblemKind.TIMED_OUT
    assert (found["nas:bad"].kind, found["nas:bad"].problem.message) == (ProblemKind.FAILED, "no configuration")
    assert (node / "loads").read_text() == "loaded\n"


def test_archive_config_source_falls_back_to_pvesm_if_the_storage_library_is_unusable(node: Path) -> None:
    (node / "lib/PVE/Storage.pm").write_text("1;")
    (node / "good").write_text(VM_WITH_DISKS)

    found = configs(node, "nas:good", "nas:missing")

    assert found["nas:good"].value == parse_archive_config("qemu", VM_WITH_DISKS)
    assert found["nas:missing"].kind is ProblemKind.FAILED


def test_disks_in_a_vm_backup_are_classified_by_the_qmdump_map_lines() -> None:
    config = parse_archive_config("qemu", VM_WITH_DISKS)

    assert [(disk.key, disk.storage, disk.content) for disk in config.disks] == [
        ("efidisk0", "tank", DiskContent.REFERENCED),
        ("ide2", "tank", DiskContent.CLOUD_INIT),
        ("scsi0", "tank", DiskContent.INCLUDED),
        ("scsi1", "tank", DiskContent.DROPPED),
        ("scsi2", "", DiskContent.INCLUDED),
    ]
    assert config.allocated_bytes == (33 << 30) + (4 << 20)


@pytest.mark.parametrize(
    ("guest_type", "case", "name", "included", "lacking"),
    [("qemu", "vm", "shop", [], ["scsi0"]), ("lxc", "ct", "files", ["rootfs", "mp0"], ["mp1", "mp2"])],
)
def test_real_backup_configs_show_which_disks_the_backup_includes_and_lacks(
    guest_type: str, case: str, name: str, included: list[str], lacking: list[str]
) -> None:
    config = parse_archive_config(guest_type, (CAPTURES / f"extractconfig-{case}.out").read_text())

    assert config.name == name
    assert ([disk.key for disk in config.included], [disk.key for disk in config.lacking]) == (included, lacking)
