"""Healthy labs for tests that inject a fault and follow the advice. Each guest has a marker on its disks."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from lab import scenes
from lab.client import Lab
from lab.launch import free_block
from lab.spec import LabSpec
from tests.advice.follower import Scenario, follow_advice
from tests.advice.lab_backend import LabBackend, running_nodes
from tests.support.disk_markers import Markers, assert_markers, write_markers
from tests.support.labs import shared_lab
from tests.support.waiting import poll_until, wait_for_script
from tests.system.conftest import FIRST_BLOCK, SETTLE_SECONDS, Operator

TEMPLATE = "local:vztmpl/debian.tar.zst"

_RUNNING_GUESTS = """\
qm list | awk '$3 == "running" {print "qm", $1}'
pct list | awk '$2 == "running" {print "pct", $1}'
"""
_SET_ONBOOT = f"{{ {_RUNNING_GUESTS} }} | while read -r program vmid; do $program set $vmid --onboot 1 || exit; done"
_UNFINISHED_TASKS = "cd /etc/pve/local && grep -E '^(lock|snapstate):' qemu-server/*.conf lxc/*.conf 2>/dev/null; true"
_STARTALL_ENDED = """\
find /var/log/pve/tasks -name '*:startall:*' -newer /proc/sys/kernel/random/boot_id -exec cat {} + | grep ^TASK
"""
_STANDALONE_GUESTS = f"""\
for vmid in 100 101; do pct create $vmid {TEMPLATE} --rootfs local-zfs:1 && pct start $vmid || exit; done
"""


@dataclass(frozen=True)
class Layout:
    """The shape of a lab. A standalone host is the first node of a blank lab."""

    nodes: int = 3
    ha: bool = False
    qdevice: bool = False
    standalone: bool = False


THREE_NODES = Layout()
WITH_HA = Layout(ha=True)
TWO_NODES = Layout(nodes=2)
WITH_QDEVICE = Layout(nodes=2, qdevice=True)
STANDALONE = Layout(nodes=2, standalone=True)


class LabCluster:
    """A healthy lab whose running guests start at boot. After a repair they must run again, with their data."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.operator = lab, Operator(lab.hosts_toml)
        self.markers: Markers = {}
        self.expected_guests: list[int] = []
        self.record_healthy_state()

    def record_healthy_state(self) -> None:
        """Mark the disks, note the running guests, and check that the status is OK."""
        self.markers, self.expected_guests = write_markers(self.lab), self._running_guests()
        status = poll_until(self.operator.status, lambda ran: ran.exit == 0, SETTLE_SECONDS)
        assert status.exit == 0, status.findings

    def shell(self, node: str, script: str, stdin: str = "") -> str:
        return scenes.shell(self.lab, node, script, stdin=stdin)

    def write(self, node: str, path: str, text: str, mode: str = "644") -> None:
        self.shell(node, f"install -D -m {mode} /dev/stdin {path}", text)

    def wait_for(self, node: str, script: str) -> None:
        wait_for_script(self.lab, node, script)

    def power_cycle(self, node: str) -> None:
        scenes.power_off(self.lab, node)
        self.lab.start(node)
        self.wait_for(node, "systemctl is-active ssh")

    def wait_for_startall(self, node: str) -> None:
        """Wait until the node has tried to start its guests after a boot."""
        self.wait_for(node, _STARTALL_ENDED)

    def follow_advice(
        self,
        *,
        manual_actions: Mapping[str, Callable[[], object]] | None = None,
        prose_actions: Mapping[str, Callable[[], object]] | None = None,
        conditions: Sequence[str] = (),
        accepted_risks: Sequence[str] = (),
        placeholders: Mapping[str, str] | None = None,
    ) -> None:
        """Follow the advice, and print the transcript. Scenario and LabBackend describe the arguments."""
        status = poll_until(lambda: self.operator.fab("cluster.status"), lambda ran: ran.exit != 0, 20.0)
        print(status.out)
        assert status.exit != 0, "the status does not report the fault"
        scenario = Scenario(
            guest_problems=lambda: poll_until(self._guest_problems, lambda problems: not problems, 20.0),
            manual_actions=manual_actions or {},
            conditions=conditions,
            accepted_risks=accepted_risks,
            placeholders=placeholders or {},
            settle_seconds=6.0,
            timeout=40.0,
        )
        transcript = follow_advice(LabBackend(self.lab, self.operator, dict(prose_actions or {})), scenario)
        print(transcript)

    def _running_guests(self) -> list[int]:
        """Return the VMID of each guest process, so a guest that runs twice is listed twice."""
        return sorted(int(line.split()[1]) for line in self._lines_of_all_nodes(_RUNNING_GUESTS))

    def _guest_problems(self) -> list[str]:
        problems = self._lines_of_all_nodes(_UNFINISHED_TASKS)
        if (running := self._running_guests()) != self.expected_guests:
            problems.append(f"the running guests are {running} instead of {self.expected_guests}")
        try:
            assert_markers(self.lab, self.markers)
        except AssertionError as error:
            problems.append(f"the disk markers differ: {error}")
        return problems

    def _lines_of_all_nodes(self, script: str) -> list[str]:
        return [line for node in running_nodes(self.lab) for line in self.shell(node, script).splitlines()]


@dataclass(frozen=True)
class Labs:
    directories: pytest.TempPathFactory

    def healthy(self, layout: Layout) -> LabCluster:
        """Return the lab of the previous test if it has this *layout* and may be reused, or else start one."""
        return LabCluster(shared_lab(f"advice-{layout}", lambda: _start(layout, self.directories.mktemp("lab"))))


def _start(layout: Layout, directory: Path) -> Lab:
    spec = LabSpec(layout.nodes, blank=layout.standalone, ha=layout.ha, block=free_block(FIRST_BLOCK))
    lab = Lab.of(spec, directory, tied=True)
    if layout.qdevice:
        scenes.qdevice(lab)
    if layout.standalone:
        lab.kill("pve02")
        lab.hosts_toml.write_text(lab.hosts_toml.read_text().partition("[clusters.lab.nodes.pve02]")[0])
        scenes.shell(lab, "pve01", _STANDALONE_GUESTS)
    for node in running_nodes(lab):
        scenes.shell(lab, node, f"mkdir -p /var/lib/vz && {_SET_ONBOOT}")
    return lab
