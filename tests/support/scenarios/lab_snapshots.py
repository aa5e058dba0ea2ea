"""Fixtures, scripts and helpers for snapshot tests on a lab."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from lab.client import Lab
from tests.system.conftest import CommandResult, Operator

# Keep the initial snapshots of the sample guests, because other tests read them.
DELETE_TEST_SNAPSHOTS = """\
for path in /etc/pve/local/qemu-server/*.conf /etc/pve/local/lxc/*.conf; do
  id=$(basename "$path" .conf) program=pct
  case $path in *qemu*) program=qm ;; esac
  for name in $(sed -n 's/^\\[\\([a-z][a-z0-9-]*\\)\\]$/\\1/p' "$path"); do
    case $name in base | pre-upgrade | before-update | after-update) continue ;; esac
    ! grep -q '^lock:' "$path" || $program unlock "$id"
    $program delsnapshot "$id" "$name" --force 1
  done
done
"""


@pytest.fixture(autouse=True)
def clean_up_snapshots(lab: Lab) -> Iterator[None]:
    """After the test, delete the snapshots that it has created, and reset the task durations."""
    yield
    for name in lab.names:
        lab.exec(name, ["sh", "-c", f"rm -f /etc/pvelab/durations.json\n{DELETE_TEST_SNAPSHOTS}"])


def guest_rows(ran: CommandResult) -> dict[int, dict[str, Any]]:
    return {row["vmid"]: row for row in ran.document["guests"]}


def listed_snapshot_names(operator: Operator, vmid: int) -> list[str]:
    ran = operator.fab("snapshot.list", "--guests", str(vmid), "--json")
    assert ran.exit == 0, ran.out
    return [snapshot["name"] for snapshot in guest_rows(ran)[vmid]["snapshots"]]


@pytest.fixture
def slow_snapshot_tasks(lab: Lab) -> None:
    """Make every task that creates or deletes a snapshot take two seconds."""
    kinds = ("qmsnapshot", "vzsnapshot", "qmdelsnapshot", "vzdelsnapshot")
    for name in lab.names:
        text = json.dumps(dict.fromkeys(kinds, 2.0))
        lab.exec(name, ["sh", "-c", 'echo "$1" >/etc/pvelab/durations.json', "sh", text])


KILL_SNAPSHOT_TASK = """\
until grep -q 'snapstate: prepare' /etc/pve/local/qemu-server/100.conf; do sleep 0.05; done
pid=$(sed -n '1s/^UPID:[^:]*:\\([0-9A-F]*\\):.*/\\1/p' /var/log/pve/tasks/active)
kill -9 "$((0x$pid))"
rm /etc/pvelab/durations.json
"""
"""A script that kills the snapshot task of guest 100 while the snapshot is incomplete."""
START_SLOW_SEND = """\
echo '{"zfs-send": '"$1"'}' >/etc/pvelab/durations.json
shift
"$@" >/dev/null 2>&1 </dev/null & echo $! >/run/sending
sleep 1
"""
