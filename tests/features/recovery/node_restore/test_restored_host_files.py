"""Which host files, mounts and pools a restore applies, and the revert of the network."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest

from pvefleet.features.recovery.backup.contents import BackupFile
from pvefleet.features.recovery.node_restore import host_files as selection
from pvefleet.features.recovery.node_restore.network import with_new_names
from pvefleet.features.recovery.node_restore.node_program import DIRECTORY, Restore
from tests.support.node_restore_stage import host_files

FSTAB = """\
/dev/pve/root / ext4 errors=remount-ro 0 1
UUID=AB-CD /boot/efi vfat defaults 0 1
/dev/pve/swap none swap sw 0 0
proc /proc proc defaults 0 0
UUID=3 /var/log/ ext4 defaults 0 2
#UUID=4 /mnt/old ext4 defaults 0 2
/dev/sdb1 /mnt/usb ext4 defaults 0 2
/dev/pve/extra /mnt/extra ext4 defaults 0 2
UUID=5 /var/lib/vz xfs noatime 0 2
nas:/iso /mnt/iso nfs _netdev,nofail
"""
FOREIGN = "cannot import 'tank': pool was previously in use from another system.\nLast accessed by {} (hostid=1) at now"


def test_node_restore_selects_only_fstab_data_mounts_with_a_stable_source_and_adds_nofail() -> None:
    host = host_files({"etc/fstab": FSTAB})

    assert selection.data_fstab_lines(host) == (
        "UUID=5 /var/lib/vz xfs noatime,nofail 0 2",
        "nas:/iso /mnt/iso nfs _netdev,nofail",
    )
    assert "etc/fstab" in selection.review_files(host)


def test_node_restore_never_applies_boot_settings_or_an_incomplete_key_pair() -> None:
    unsafe = ("etc/hostid", "etc/fstab", "etc/kernel/cmdline", "etc/kernel/proxmox-boot-uuids", "etc/default/grub")
    unsafe += ("etc/modprobe.d/vfio.conf", "etc/ssh/sshd_config", "etc/ssh/ssh_host_rsa_key.pub")
    safe = ("etc/vzdump.conf", "etc/ssh/ssh_host_ed25519_key", "etc/ssh/ssh_host_ed25519_key.pub")

    assert set(selection.safe_files(host_files(dict.fromkeys((*unsafe, *safe), "")))) == set(safe)


def test_nic_renaming_can_swap_two_names_and_leaves_longer_names_with_the_same_prefix_alone() -> None:
    files = {"interfaces": BackupFile(b"bond-slaves eno1 eno2 eno10\nbridge-ports eno1.20\n")}

    renamed = with_new_names(files, {"eno1": "eno2", "eno2": "eno1"})

    assert renamed["interfaces"].data == b"bond-slaves eno2 eno1 eno10\nbridge-ports eno2.20\n"


def staged(root: Path, run: object, **payload: object) -> Restore:
    restore = Restore(root, run)  # type: ignore[arg-type]
    empty = {"attempt": "first", "program": "", "lasting": [], "name": "pve02", "fstab": [], "units": {}}
    restore.stage(json.dumps(empty | payload).encode())
    return restore


def test_node_restore_saves_pve_zsync_and_sanoid_jobs_for_review_but_does_not_reactivate_them(tmp_path: Path) -> None:
    jobs = ("etc/cron.d/pve-zsync", "etc/sanoid/sanoid.conf")
    host = host_files(dict.fromkeys(jobs, "job"))
    files, review = (
        dict.fromkeys(group, (base64.b64encode(b"job").decode(), 0o644))
        for group in (selection.safe_files(host), selection.review_files(host))
    )
    restore = staged(tmp_path, lambda *argv: (0, ""), files=files, review=review)

    restore.files()

    for path in jobs:
        assert not (tmp_path / path).exists()
        assert (tmp_path / DIRECTORY / "review" / path).read_text() == "job"
        assert path in "".join(restore.state["notes"])


@pytest.mark.parametrize(
    ("last_user", "mountpoint", "forced", "note"),
    [
        ("pve02.example.com", "/tank", True, ""),
        ("pve03", "/tank", False, "it was last used by pve03"),
        ("pve02", "/", True, "over a system directory"),
    ],
)
def test_node_restore_forces_a_zfs_pool_import_only_if_this_node_used_the_pool_last(
    tmp_path: Path, last_user: str, mountpoint: str, forced: bool, note: str
) -> None:
    commands: list[str] = []

    def run(*argv: str) -> tuple[int, str]:
        commands.append(line := " ".join(argv))
        if line.startswith("zpool list") or ("zpool import" in line and "-f" not in argv):
            return 1, FOREIGN.format(last_user)
        return 0, f"{mountpoint}\ttank/data" if line.startswith("zfs list") else ""

    restore = staged(tmp_path, run, pools=["tank"])
    restore.storage()

    assert any(line.endswith("-f tank") for line in commands) is forced
    assert ("zfs mount -a" in commands) is (not note)
    assert ("zpool export tank" in commands) is (mountpoint == "/")
    assert note in "".join(restore.state["notes"])


def test_node_restore_cannot_confirm_a_reverted_network_and_does_not_revert_a_confirmed_one(tmp_path: Path) -> None:
    file, included = tmp_path / "etc/network/interfaces", tmp_path / "etc/network/interfaces.d/sdn"
    file.parent.mkdir(parents=True)
    file.write_text("installer")
    old = (base64.b64encode(b"old").decode(), 0o644)
    network = {str(path.relative_to(tmp_path)): old for path in (file, included)}
    restore = staged(tmp_path, lambda *argv: (0, ""), network=network)

    restore.network()
    assert (file.read_text(), file.with_suffix(".new").read_text()) == ("old", "installer")
    restore.revert_network()
    assert (file.read_text(), included.exists()) == ("installer", False)
    with pytest.raises(SystemExit):
        restore.keep_network()

    restore.network()
    restore.keep_network()
    restore.revert_network()
    assert (file.read_text(), file.with_suffix(".new").exists()) == ("old", False)
