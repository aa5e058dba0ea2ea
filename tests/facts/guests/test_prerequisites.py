"""The shell text that reads QEMU versions, local files and host paths, run against temporary directories."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from parsers.errors import ParseError
from pvefleet.facts.guests import prerequisites, room
from pvefleet.facts.guests.prerequisites import LocalFiles, Qemu
from pvefleet.facts.sources import Source


def run(source: Source, root: Path) -> str:
    shell = source.shell.replace("iflag=direct ", "")
    for directory in ("/etc/pve", "/run/qemu-server", "/proc", "/var/lib/vz"):
        shell = shell.replace(directory, f"{root}{directory}")
    environment = {"PATH": f"{root}/bin:{os.environ['PATH']}"}
    return subprocess.run(["/bin/sh", "-c", shell], capture_output=True, env=environment, check=True, text=True).stdout


def write(root: Path, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755 if text.startswith("#!") else 0o644)


def test_the_timeout_of_pvesm_status_outlasts_its_own_wait_for_an_nfs_server() -> None:
    (source,) = room.STORAGE_SOURCES

    assert source.seconds > 2 * 10


def test_an_unpinned_vm_has_the_machine_version_of_the_binary_that_started_it(tmp_path: Path) -> None:
    script = "#!/bin/sh\necho 'QEMU emulator version {0} (pve-qemu-kvm_{0}-1)'\necho Copyright\n"
    write(
        tmp_path,
        {
            "bin/kvm": script.format("10.1.2"),
            "old/qemu-system-x86_64": script.format("9.2.0"),
            "other/program": f"#!/bin/sh\ntouch {tmp_path}/ran\n",
            "proc/11/cmdline": "/usr/bin/kvm\0-smbios\0type=1,uuid=x\0-machine\0hpet=off,type=pc+pve0\0",
            "proc/12/cmdline": "/usr/bin/kvm\0-machine\0type=pc-q35-8.1+pve0\0",
            "proc/13/cmdline": "program\0",
            **{f"run/qemu-server/{vmid}.pid": f"{vmid - 89}\n" for vmid in (100, 101, 102, 103)},
        },
    )
    for pid, binary in ((11, "old/qemu-system-x86_64"), (12, "old/qemu-system-x86_64"), (13, "other/program")):
        (tmp_path / f"proc/{pid}/exe").symlink_to(tmp_path / binary)

    assert prerequisites.read_qemu(run(prerequisites.QEMU, tmp_path)) == Qemu((10, 1), {100: (9, 2), 101: (8, 1)})
    assert not (tmp_path / "ran").exists(), "the process behind a stale PID file must not be executed"


def test_only_the_files_of_enabled_local_directory_storages_are_listed(tmp_path: Path) -> None:
    config = (
        f"dir: extra\n\tpath {tmp_path}/extra\n\tcontent-dirs iso=cds\n\tshared 0\n\n"
        f"dir: cluster\n\tpath {tmp_path}/extra\n\tshared 1\n\n"
        f"dir: off\n\tdisable\n\tpath {tmp_path}/extra\n\n"
        f"nfs: nas\n\tpath {tmp_path}/extra\n\nzfspool: local-zfs\n\tpool rpool\n"
    )
    write(
        tmp_path,
        {
            "etc/pve/storage.cfg": config,
            "extra/cds/debian 13.iso": "",
            "var/lib/vz/snippets/hook.sh": "#!/bin/sh\n",
            "var/lib/vz/snippets/user.yaml": "",
        },
    )

    assert prerequisites.read_files(run(prerequisites.FILES, tmp_path)) == LocalFiles(
        frozenset({"extra", "local"}),
        {"extra:iso/debian 13.iso": False, "local:snippets/hook.sh": True, "local:snippets/user.yaml": False},
    )


def test_the_sources_of_raw_mount_entries_of_all_nodes_are_checked(tmp_path: Path) -> None:
    present, absent = f"{tmp_path}/my\\040data", f"{tmp_path}/missing"
    write(
        tmp_path,
        {
            "my data/file": "",
            "etc/pve/nodes/a/lxc/100.conf": f"lxc.mount.entry: {present} srv none bind 0 0\n",
            "etc/pve/nodes/b/lxc/101.conf": f"lxc.mount.entry = {absent} a none bind\nlxc.mount.entry: tmpfs b tmpfs\n",
        },
    )

    assert prerequisites.read_host_paths(run(prerequisites.HOST_PATHS, tmp_path)) == {present: True, absent: False}


def test_guest_prerequisite_parsers_raise_a_parse_error_on_unexpected_output() -> None:
    for read in (prerequisites.read_qemu, prerequisites.read_files, prerequisites.read_host_paths):
        with pytest.raises(ParseError):
            read("Segmentation fault\n")
