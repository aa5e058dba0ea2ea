"""The scan of a container replica: the real shell text, on a directory that stands in for the mounted dataset."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from pvefleet.facts.guests.replica_files import REPLICA_FILES, FileScan, parse_replica_files
from pvefleet.facts.sources import Answer, Answers

DATASET = "rpool/data/subvol-100-disk-0"


@pytest.fixture
def node(tmp_path: Path) -> Path:
    (tmp_path / "replica/etc").mkdir(parents=True)
    (tmp_path / "replica/etc/orders").write_text("1")
    (tmp_path / "replica/link").symlink_to(tmp_path)
    device = tmp_path.stat().st_dev
    mount = f"1 1 {os.major(device)}:{os.minor(device)} / {tmp_path}/replica rw shared:1 - zfs {DATASET} rw\n"
    (tmp_path / "mountinfo").write_text(mount)
    (tmp_path / "sockets").touch()
    (tmp_path / "python3").symlink_to(Path(sys.executable).resolve())
    snapshot = f"{DATASET}@__replicate_100-0_1__\t7\t{int(time.time())}"
    (tmp_path / "zfs").write_text(
        f"#!/bin/sh\ncase $* in *snapshot*) echo '{snapshot}' ;; *) echo '{DATASET}\t57344' ;; esac\n"
    )
    (tmp_path / "zfs").chmod(0o755)
    return tmp_path


def scan(node: Path, slowdown: int = 100) -> FileScan | None:
    (source,) = REPLICA_FILES.sources
    script = source.shell.replace("/run/", f"{node}/").replace("/proc/self/mountinfo", f"{node}/mountinfo")
    script = script.replace("/proc/net/unix", f"{node}/sockets")
    environment = {"PATH": f"{node}:/usr/bin:/bin", "slowdown": str(slowdown)}
    result = subprocess.run(["/bin/sh", "-c", script], capture_output=True, env=environment, check=True)
    return parse_replica_files(Answers({source.name: Answer(0, result.stdout, b"")}, 0.0, 0.0)).get(DATASET)


@pytest.mark.slow
def test_replica_scan_ignores_a_read_but_detects_a_write_with_a_backdated_mtime(node: Path) -> None:
    time.sleep(1.1)
    orders = node / "replica/etc/orders"
    orders.read_text()
    assert scan(node) == FileScan(7, 57344, changed=False)

    orders.write_text("2")
    os.utime(orders, (0, 0))
    assert scan(node) == FileScan(7, 57344, changed=True)


def test_replica_scan_has_no_result_if_it_times_out(node: Path) -> None:
    assert scan(node, slowdown=0) is None


def test_a_replica_that_is_unmounted_or_hidden_by_another_mount_has_no_result(node: Path) -> None:
    for mounts in ("", f"1 1 511:511 / {node}/replica rw - zfs {DATASET} rw\n"):
        (node / "mountinfo").write_text(mounts)
        assert scan(node) is None


def test_replica_scan_skips_the_dataset_of_a_running_container(node: Path) -> None:
    (node / "sockets").write_text("@/var/lib/lxc/100/command\n")
    assert scan(node) is None
