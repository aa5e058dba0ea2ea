"""Compare the lab's backup and restore commands, and the files that they leave behind, with real captures."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest

from lab.client import Lab
from lab.node import SHARED_DIRECTORY
from tests.lab.pve.captures import CAPTURES, Capture, Shell, mask_cluster_details, with_lab_node_names

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

DUMP = "/var/lib/vz/dump"
VM = "vzdump-qemu-110-2026_12_27-11_13_06.vma.zst"
CT = "vzdump-lxc-210-2026_12_27-11_13_07.tar.zst"
NEW_YEAR = "2026_01_01-00_00_00"
MASKS = [
    (r"/mnt/shared", SHARED_DIRECTORY),
    (r"vzdumptmp\d+", "vzdumptmp*"),
    (r"BC:24:11(:\w\w){3}", "MAC"),
    (r"\b[0-9a-f]{8}-[0-9a-f-]{27}", "UUID"),
    (r"(?m)^(CFG: size: )\d+", r"\1*"),
    (r"(?m)^(CTIME:|Total bytes read:).*", r"\1"),
    # Drop the rate limit and the lines printed by qemu-img, tar and the stub programs of the captured cluster.
    (r"(?m)^(Can't exec \"udevadm|Formatting |tar: |zstd: |applying read rate|rate limit for).*\n", ""),
    (r"cstream -t \d+ -- (\S+) \| zstd -q -d -c -", r"zstd -q -d -c \1"),
    (r"(?m)^\S+( : (Read|Decoding) error)", r"FILE\1"),
]
LEFT_BEHIND = """{{ echo --conf; cat /etc/pve/local/*/{0}.conf; echo --fw; cat /etc/pve/firewall/{0}.fw; echo --volumes
ls -d /var/lib/vz/images/{0}/* /srv/shared/images/{0}/*; echo --tmp; }} 2>&1 || true"""


def masked(text: str) -> str:
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text)
    return mask_cluster_details(text)


def remains(text: str) -> list[str]:
    """Return the lines that describe the remaining files. An empty configuration differs from a missing one."""
    text = re.sub(r"(?m)^cat: .*No such file.*", "missing", masked(text))
    return sorted(line for line in text.splitlines() if not line.startswith("ls: "))


def compare(shell: Shell, node: str, case: str) -> None:
    genuine = Capture.read(f"backup/{case}")
    code, out, err = shell.run(node, with_lab_node_names(genuine.command))
    assert (masked(out), masked(err), code) == (masked(genuine.out), masked(genuine.err), genuine.code)
    left = CAPTURES / f"backup/{case}.left"
    if left.exists():
        vmid = re.findall(r" (\d{3})(?: |$)", genuine.command)[0]
        assert remains(shell.out(node, LEFT_BEHIND.format(vmid))) == remains(left.read_text())


def write_config(shell: Shell, node: str, path: str, case: str) -> None:
    text = Capture.read(f"backup/{case}").out.rstrip()
    shell.out(node, f"cat >/etc/pve/local/{path} <<'END'\n{text}\nEND")


@pytest.fixture(scope="module")
def nodes(formed_lab: Lab) -> Iterator[Shell]:
    """Create the storages, guests and archives that existed when the captures were taken."""
    shell = Shell(formed_lab)
    shell.out(
        "pve01",
        f"""set -e; cp /etc/pve/storage.cfg /root/storage.cfg; pvesm set local --content images,rootdir,backup
        pvesm add dir shared --path {SHARED_DIRECTORY} --shared 1 --content images,rootdir,backup
        pvesm add dir isos --path /srv/isos --content iso
        pvesm add dir gone --path /srv/gone --content backup --disable 1
        echo 'memory: 64' >/etc/pve/nodes/pve02/qemu-server/102.conf
        echo 'memory: 64' >/etc/pve/nodes/pve03/lxc/200.conf
        printf '[OPTIONS]\\nenable: 1\\n' >/etc/pve/firewall/110.fw
        mkdir -p /var/lib/vz/images/110; cd /var/lib/vz/images/110; touch vm-110-disk-0.raw vm-110-cloudinit.qcow2""",
    )
    write_config(shell, "pve01", "qemu-server/110.conf", "extractconfig-vm")
    write_config(shell, "pve03", "lxc/210.conf", "extractconfig-ct")
    shell.out(
        "pve01",
        f"""set -e; vzdump 110 --notes-template '{{{{guestname}}}}'; cd {DUMP}; mv *.notes notes; mv *.zst archive
        head -c 3000 archive >vzdump-qemu-111-{NEW_YEAR}.vma.zst
        {{ head -c -4 archive; printf abcd; }} >vzdump-qemu-112-{NEW_YEAR}.vma.zst
        cp archive renamed.vma.zst; cp archive vzdump-qemu-110-keep.vma.zst; mv archive {VM}; mv notes {VM}.notes
        cp {VM} vzdump-qemu-100-2026_12_27-11_13_23.vma; touch vzdump-qemu-100-2026_12_27-11_13_23.vma.protected""",
    )
    shell.out(
        "pve03",
        f"""set -e; cd {SHARED_DIRECTORY}; mkdir -p images/210/subvol-210-disk-{{0,1,2}}.subvol
        for disk in images/210/*; do echo marker >$disk/marker; done
        vzdump 210 --storage shared; mv dump/*-210-* archive; mv archive dump/{CT}""",
    )
    yield shell
    shell.out("pve01", "rm -f /etc/pve/nodes/*/*/*.conf /etc/pve/firewall/*; cp /root/storage.cfg /etc/pve/storage.cfg")
    for node in formed_lab.names:
        shell.out(node, f"rm -rf {DUMP}/* /var/lib/vz/images/* {SHARED_DIRECTORY}/* /etc/pve/priv/storage")


@pytest.mark.parametrize(
    ("node", "case"),
    [
        *(("pve02", case) for case in ("pvesm-list-empty", "pvesh-content-empty", "pvesm-list-disabled")),
        *(("pve01", f"extractconfig-{case}") for case in ("vm", "ct", "missing")),
        *(("pve01", f"zstd-t-{case}") for case in ("truncated", "corrupt")),
        *(("pve01", f"qmrestore-{case}") for case in ("as", "unique", "override", "no-archive", "no-storage")),
        *(("pve01", f"qmrestore-{case}") for case in ("unsuitable", "in-use", "in-use-elsewhere", "in-use-by-ct")),
        *(("pve03", f"pct-restore-{case}") for case in ("override", "unique", "mp-only", "delete", "no-storage")),
        *(("pve03", f"pct-restore-{case}") for case in ("unsuitable", "no-archive", "in-use", "in-use-elsewhere")),
    ],
)
def test_emulated_backup_commands_match_the_captured_output_and_remaining_files(
    nodes: Shell, node: str, case: str
) -> None:
    compare(nodes, node, case)


@pytest.mark.parametrize(("restore", "files"), [("as", "files"), ("rootfs", "rootfs-files")])
def test_restored_container_has_the_files_of_its_backed_up_mount_points(nodes: Shell, restore: str, files: str) -> None:
    compare(nodes, "pve03", f"pct-restore-{restore}")
    genuine = Capture.read(f"backup/pct-restore-{files}")
    assert sorted(nodes.out("pve03", genuine.command).split()) == sorted(genuine.out.split())


def test_emulated_backup_listings_have_the_captured_columns_and_json_keys(nodes: Shell) -> None:
    table, content = Capture.read("backup/pvesm-list"), Capture.read("backup/pvesh-content")

    def columns(text: str) -> list[list[str]]:
        return [[*row[:3], *row[4:]] for row in map(str.split, text.splitlines())]

    def items(text: str) -> list[dict[str, object]]:
        return [item | {"size": 0, "ctime": 0} for item in json.loads(text)]

    assert columns(nodes.out("pve01", table.command)) == columns(table.out)
    assert items(nodes.out("pve01", with_lab_node_names(content.command))) == items(content.out)


def test_pvesm_list_on_a_rootdir_storage_hides_volumes_of_a_vmid_without_a_config(nodes: Shell) -> None:
    nodes.out("pve01", "pvesm add dir containers --path /srv/containers --content rootdir")
    nodes.out("pve01", "rm -f /etc/pve/nodes/*/*/220.conf; mkdir -p /srv/containers/images/220")
    nodes.out("pve01", "truncate -s 1M /srv/containers/images/220/vm-220-disk-0.raw")
    compare(nodes, "pve01", "pvesm-list-rootdir-without-config")
    nodes.out("pve01", "echo 'lock: create' >/etc/pve/local/lxc/220.conf")
    compare(nodes, "pve01", "pvesm-list-rootdir-with-config")
    nodes.out("pve01", "rm -r /srv/containers /etc/pve/local/lxc/220.conf")


def test_restore_of_a_damaged_container_archive_fails_and_leaves_nothing(nodes: Shell) -> None:
    nodes.out(
        "pve02",
        f"""set -e; mkdir -p {DUMP}; cd {DUMP}; archive={SHARED_DIRECTORY}/dump/{CT}
        head -c 3000 $archive >vzdump-lxc-211-{NEW_YEAR}.tar.zst; : >vzdump-lxc-213-{NEW_YEAR}.tar.zst
        {{ head -c -4 $archive; printf abcd; }} >vzdump-lxc-212-{NEW_YEAR}.tar.zst
        echo old >/etc/pve/firewall/230.fw""",
    )
    for case in (
        "extractconfig-ct-truncated",
        "extractconfig-ct-empty",
        "pct-restore-truncated",
        "pct-restore-corrupt",
    ):
        compare(nodes, "pve02", case)


def test_old_volumes_survive_a_restore_under_the_same_id(nodes: Shell) -> None:
    nodes.out("pve01", "rm /etc/pve/qemu-server/110.conf")
    compare(nodes, "pve01", "qmrestore-old-volumes")
    nodes.out("pve01", "rm /etc/pve/qemu-server/110.conf /var/lib/vz/images/110/*cloudinit*")
    compare(nodes, "pve01", "qmrestore-old-disk")
    nodes.out("pve03", "rm /etc/pve/lxc/210.conf")
    compare(nodes, "pve03", "pct-restore-old-volumes")


def test_emulated_pbs_storage_needs_its_key_to_restore_and_its_password_to_list(nodes: Shell) -> None:
    nodes.out(
        "pve01",
        """set -e; pvesm add pbs vault --server pbs --datastore main --password secret --encryption-key autogen
        qm create 130 --scsi0 shared:1; echo data >/srv/shared/images/130/vm-130-disk-0.raw; vzdump 130 --storage vault
        for snapshot in /srv/shared/pbs/main/vm/130/*; do echo ok >$snapshot/verification; done""",
    )
    listing = "pvesh get /nodes/localhost/storage/vault/content --content backup --output-format json"
    (item,) = json.loads(nodes.out("pve02", listing))
    assert (item["format"], item["verification"]["state"], len(item["encrypted"])) == ("pbs-vm", "ok", 95)
    assert "#qmdump#map:scsi0:drive-scsi0:shared:raw:" in nodes.out("pve01", f"pvesm extractconfig {item['volid']}")
    nodes.out("pve01", f"qmrestore {item['volid']} 131 && grep data /srv/shared/images/131/vm-131-disk-0.raw")

    nodes.out("pve01", "rm /etc/pve/priv/storage/vault.enc")
    assert "no encryption key file found" in nodes.run("pve01", f"qmrestore {item['volid']} 132")[2]
    nodes.out("pve01", "rm /etc/pve/priv/storage/vault.pw")
    assert nodes.run("pve01", listing)[0] != 0
