"""Tests for cluster.status with a nearly full root disk, a slow mount and a hung mount."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

DELAY = "/run/pvelab-share-delay"
MOUNT_SHARE = r"""
set -e
cp /etc/pve/storage.cfg /root/storage.cfg
printf '\nnfs: nas\n\texport /srv\n\tpath /mnt/pve/nas\n\tserver nas\n\tcontent backup\n' >>/etc/pve/storage.cfg
systemd-run --quiet --unit share python3 -I -S -B /usr/lib/pvelab/lab/pve/main.py share /mnt/pve/nas
for n in $(seq 100); do ! grep -q /mnt/pve/nas /proc/mounts || exit 0; sleep 0.2; done
exit 1
"""
REMOVE_SHARE = f"""
rm -f {DELAY}; umount -l /mnt/pve/nas; systemctl stop share; cat /root/storage.cfg >/etc/pve/storage.cfg
"""


def shell(lab: Lab, script: str) -> str:
    status, stdout, stderr = lab.exec("pve03", ["sh", "-c", script], timeout=60)
    assert status == 0, stderr
    return stdout.decode()


def probe_processes(lab: Lab) -> int:
    return sum(name in ("stat", "flock") for name in shell(lab, "cat /proc/[0-9]*/comm 2>/dev/null; :").split())


def offered(operator: Operator) -> list[str]:
    return [row["name"] for row in operator.fab("runbook.list", "--json").document["runbooks"] if row["fits"]]


def test_status_shows_resource_usage_and_warns_about_a_nearly_full_root_disk(operator: Operator, lab: Lab) -> None:
    usage = operator.until().document["usage"]
    assert [row["node"] for row in usage] == list(lab.names)
    assert all(row["cpus"] and row["memory_used_bytes"] and row["root_used_bytes"] and row["storages"] for row in usage)

    shell(lab, "fallocate -l $(($(df --output=avail -m / | tail -n 1) - 30))M /var/tmp/ballast")
    try:
        assert operator.status().findings == [("STO-W-0001", "pve03")]
        assert offered(operator)[:1] == ["disk-full"]
    finally:
        shell(lab, "rm /var/tmp/ballast")


def test_status_reports_a_hung_mount_and_repeated_polls_leave_only_one_blocked_process(
    operator: Operator, lab: Lab
) -> None:
    try:
        shell(lab, MOUNT_SHARE)
        assert operator.until().findings == []

        shell(lab, f"echo 3600 >{DELAY}")
        for _ in range(2):
            assert operator.status().findings == [("STO-W-0002", "nas")]
        assert offered(operator)[:1] == ["storage-hangs"]
        assert probe_processes(lab) == 1

        shell(lab, f"rm {DELAY}")
        assert operator.until().findings == []
        assert probe_processes(lab) == 0

        lab.slow("pve03", 0.1)
        shell(lab, f"echo 7 >{DELAY}")
        assert operator.status().findings == []
    finally:
        lab.slow("pve03", 0)
        lab.exec("pve03", ["sh", "-c", REMOVE_SHARE], timeout=60)
