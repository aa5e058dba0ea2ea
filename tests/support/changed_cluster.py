"""A lab on which a test changes guests by hand, and an operator who closes runs by following the printed advice."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.scenes import shell
from pvefleet.engine.reports.runs import CLOSED
from tests.advice.follower import Reply
from tests.campaign.cluster import Cluster, log, new_cluster
from tests.support.fab_process import FabProcess
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, Operator

on_both_zfs = pytest.mark.parametrize("site", ["emulated", pytest.param("real", marks=pytest.mark.zfs)], indirect=True)
"""Runs a test on the emulation and on real ZFS."""

_MARKER_BYTES = 32
_CLOSING_COMMAND = re.compile(r"run\.(?:resume|undo|clean)(?: --run)? [\w-]+")


class Site:
    """Three nodes without guests. A *marker* is a text at the start of a VM's first disk."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        self.operator = Operator(self.lab.hosts_toml)

    def sh(self, node: str, script: str) -> str:
        return shell(self.lab, node, script)

    def wait_for(self, node: str, script: str) -> str:
        return wait_for_script(self.lab, node, script, 180)

    def create_vm(self, node: str, vmid: int, marker: str) -> None:
        self.sh(node, f"qm create {vmid} --memory 16 --onboot 1 --scsi0 local-zfs:1 --start 1")
        self.write_marker(node, vmid, marker)

    def write_marker(self, node: str, vmid: int, marker: str) -> None:
        shell(self.lab, node, f"dd of={_disk(vmid)} conv=notrunc,fsync status=none", stdin=marker.ljust(_MARKER_BYTES))

    def marker(self, node: str, vmid: int) -> str:
        self.wait_for(node, f"test -e {_disk(vmid)}")
        return self.sh(node, f"head -c {_MARKER_BYTES} {_disk(vmid)}").rstrip()

    def replicate(self, node: str, job: str, target: str) -> None:
        """Create a job that the scheduler does not repeat, and run it once."""
        self.sh(node, f"pvesr create-local-job {job} {target} --schedule yearly")
        self.wait_for(node, f"pvesr run --id {job}")

    def owner(self, vmid: int) -> str:
        return str(json.loads(self.cluster.on_any_node("cat /etc/pve/.vmlist"))["ids"][str(vmid)]["node"])

    def running_on(self, vmid: int) -> list[str]:
        """Return the nodes with a process of the VM, whichever node owns it."""
        argv = ["pgrep", "-F", f"/run/qemu-server/{vmid}.pid"]
        return [node for node in self.cluster.running if self.lab.exec(node, argv)[0] == 0]

    def start_change(self, *argv: str) -> FabProcess:
        """Start a change on another workstation than that of :meth:`pvefleet`."""
        return FabProcess(self.lab.hosts_toml, self.lab.hosts_toml.with_name("colleague"), *argv)

    def pvefleet(self, *argv: str) -> Reply:
        ran = self.operator.fab(*argv, "--json", seconds=CHANGE_SECONDS)
        log(f"pvefleet {shlex.join(argv)}: exit {ran.exit}\n{ran.out.splitlines()[-1:]}\n{ran.err}")
        return Reply.parse(ran.exit, ran.out, ran.err)

    def require(self, *argv: str) -> Reply:
        reply = self.pvefleet(*argv)
        assert reply.exit_code == 0, reply
        return reply

    def open_runs(self) -> list[str]:
        return [run["id"] for run in self.operator.runs() if run["state"] not in CLOSED]

    def close_as_advised(self, reply: Reply) -> None:
        """Run the ``run.*`` commands that *reply* and their own replies advise, until no run is open.

        The operator answers yes/no questions, but never types a confirmation text.
        """
        tried: set[str] = set()
        while self.open_runs():
            advice = [step["command"] for step in reply.document.get("advice", ())]
            printed = "\n".join((reply.document.get("next_command", ""), *advice, reply.hint))
            untried = [command for command in _CLOSING_COMMAND.findall(printed) if command not in tried]
            assert untried, f"the advice does not close the run: {reply}"
            tried.add(untried[0])
            reply = self.pvefleet(*untried[0].split(), "--yes")
        for node in self.cluster.running:
            assert self.sh(node, "cat /var/lib/pvefleet/lease 2>/dev/null || :") == ""


def _disk(vmid: int) -> str:
    return f"/dev/zvol/rpool/data/vm-{vmid}-disk-0"


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    with new_cluster(tmp_path, zfs=getattr(request, "param", "") == "real", ha=False) as cluster:
        yield Site(cluster)
