"""Tests for the program that queries QEMU, run against the lab's VM processes in a temporary directory."""

from __future__ import annotations

import fcntl
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.pve import guest_process
from pvefleet.facts.guests import machine_states_program as program
from pvefleet.facts.guests.machine_states import MACHINE_STATES, MachineStates
from pvefleet.facts.sources import Answer, Answers

pytestmark = pytest.mark.clocked

SERVE = "import runpy, sys, pathlib; runpy.run_path(sys.argv[1])['serve'](pathlib.Path(sys.argv[2]))"


class Node:
    def __init__(self, root: Path) -> None:
        self.root, self.processes, self.tasks = root, dict[int, subprocess.Popen[bytes]](), 0
        (root / "proc").symlink_to("/proc")
        self.write("probe", "0\n")

    def write(self, path: str, text: str) -> Path:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        with file.open("a") as stream:
            stream.write(text)
        return file

    def configure(self, vmid: int, text: str = "onboot: 1\n") -> None:
        os.utime(self.write(f"etc/pve/local/qemu-server/{vmid}.conf", text), (0, 0))

    def connect(self, vmid: int) -> socket.socket:
        client = socket.socket(socket.AF_UNIX)
        while client.connect_ex(f"{self.root}/run/qemu-server/{vmid}.qmp"):
            assert self.processes[vmid].poll() is None
            time.sleep(0.01)
        client.recv(4096)
        return client

    def start(self, vmid: int, config: str = "", **state: str) -> None:
        self.configure(vmid, f"virtio0: thin:vm-{vmid}-disk-0,size=4G\ncipassword: secret\n{config}")
        path = self.write(f"run/qemu-server/{vmid}.pid", "").with_suffix(".qmp")
        self.processes[vmid] = subprocess.Popen([sys.executable, "-IS", "-c", SERVE, guest_process.__file__, path])
        self.write(f"run/qemu-server/{vmid}.pid", f"{self.processes[vmid].pid}\n")
        with self.connect(vmid) as client:
            client.sendall(json.dumps({"execute": "x-lab-set", "arguments": state}).encode() + b"\n")
            client.recv(4096)

    def task(self, kind: str, vmid: int | str, status: str | None, log: str = "", *, at: int = 0) -> None:
        self.tasks += 1
        ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
        started = f"{at or int(time.time()) + self.tasks:08X}"
        upid = f"UPID:pve01:{os.getpid():08X}:{ticks:08X}:{started}:{kind}:{vmid}:root@pam:"
        name, line = ("active", f"{upid} 0") if status is None else ("index", f"{upid} {started} {status}")
        self.write(f"var/log/pve/tasks/{name}", f"{line}\n")
        self.write(f"var/log/pve/tasks/{started[-1]}/{upid}", log)

    def states(self, slowdown: float = 5) -> MachineStates:
        text = json.dumps(program.Probe(slowdown, "/probe", str(self.root)).report())
        assert "secret" not in text
        parsed = MACHINE_STATES.parse(Answers({"machine-states": Answer(0, text.encode(), b"")}, 0, 0))
        assert parsed.or_none is not None
        return parsed.value

    def statuses(self, slowdown: float = 5) -> dict[int, str]:
        return {vmid: vm.status for vmid, vm in self.states(slowdown).vms.items()}


@pytest.fixture
def node() -> Iterator[Node]:
    # The path of a socket is limited to 108 bytes.
    with tempfile.TemporaryDirectory(dir="/tmp") as root:
        node = Node(Path(root))
        try:
            yield node
        finally:
            for process in node.processes.values():
                process.kill()
                process.wait()


def test_vm_in_io_error_reports_its_failed_disk_and_needs_pmxcfs_only_for_the_volume_id(node: Node) -> None:
    node.start(100, full_disk="virtio0")
    node.write("run/qemu-server/101.pid", "4194305\n")

    (vm,) = node.states().vms.values()
    assert (vm.status, vm.failed_disks) == ("io-error", {"virtio0": "nospace"})
    assert vm.volumes == {"virtio0": "thin:vm-100-disk-0"}

    (node.root / "probe").write_text("124\n")
    (vm,) = node.states().vms.values()
    assert (vm.status, vm.volumes) == ("io-error", {})


def test_frozen_guest_file_system_is_reported_only_if_no_running_job_will_thaw_it(node: Node) -> None:
    for vmid in (100, 101, 102):
        node.start(vmid, agent="frozen")
    node.start(103, "lock: backup\n", agent="frozen")
    node.start(104, agent="thawed")
    assert node.statuses() == {100: "frozen", 101: "frozen", 102: "frozen", 103: "frozen", 104: "running"}

    node.task("vncproxy", 100, None)
    node.task("qmsnapshot", 101, None)
    node.task("vzdump", "", None)
    with node.write("run/lock/pve-manager/pve-migrate-102", "").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert node.statuses() == {100: "frozen", 101: "running", 102: "running", 103: "running", 104: "running"}


def test_frozen_guest_file_system_is_detected_even_if_qemu_responds_at_its_deadline(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.start(100, agent="frozen")
    ask_qemu = program.Probe.ask_qemu

    def ask_slowly(probe: program.Probe, vmid: str, vm: program.Json) -> program.Dialogue[bool]:
        has_agent = yield from ask_qemu(probe, vmid, vm)
        probe.began -= program.QMP_SECONDS * probe.slowdown
        return has_agent

    monkeypatch.setattr(program.Probe, "ask_qemu", ask_slowly)
    assert node.statuses() == {100: "frozen"}


def test_busy_qmp_socket_is_distinguished_from_a_hung_qemu_within_one_shared_timeout(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.start(100, agent="hung")
    for vmid in (101, 102, 103):
        node.start(vmid)
    # VM 103 hangs with a connection whose client has left. The probe must detect the hang from that connection, not
    # from the process state.
    with node.connect(101), node.connect(103) as departed:
        for vmid in (102, 103):
            node.processes[vmid].send_signal(signal.SIGSTOP)
            os.waitpid(node.processes[vmid].pid, os.WUNTRACED)
        departed.close()
        monkeypatch.setattr(program.Probe, "process", lambda _self, _pid: ("D", 0))

        assert node.statuses(1) == {100: "running", 101: "busy", 102: "unresponsive", 103: "unresponsive"}


def test_failed_guest_start_is_reported_only_if_it_is_the_last_state_change_since_boot(node: Node) -> None:
    for vmid in range(100, 106):
        node.configure(vmid)
    node.task("qmstart", 100, "start failed: QEMU exited with code 1", "bridge 'vmbr9' does not exist\n")
    node.task("vzdump", 100, "OK")
    for vmid, later in ((101, "qmstart"), (102, "qmstop"), (103, "qmigrate")):
        node.task("qmstart", vmid, "no such volume")
        node.task(later, vmid, "OK")
    node.task("qmstart", 104, "VM 104 already running")
    node.task("qmstart", 105, "no such volume", at=1)

    (start,) = node.states().failed_starts

    assert (start.vmid, start.onboot, start.errors[0]) == (100, True, "bridge 'vmbr9' does not exist")


def test_an_aborted_startall_explains_the_guests_that_it_did_not_start(node: Node) -> None:
    for vmid in (100, 101, 102):
        node.configure(vmid)
    node.task("startall", "", "no quorum", "Starting VM 100\nStarting VM 101\nVM is locked\nTASK ERROR: no quorum\n")
    node.task("qmstart", 100, "OK")

    errors = {start.vmid: start.errors for start in node.states().failed_starts}

    assert errors == {101: ("VM is locked",), 102: ("no quorum",)}


def test_a_startall_without_quorum_lists_its_onboot_guests(node: Node) -> None:
    node.configure(100)
    node.configure(101, "onboot: 1\ntemplate: 1\n")
    node.configure(102, "memory: 64\n\n[old]\nonboot: 1\n")
    node.task("startall", "", None, "waiting for quorum ...\n")

    states = node.states()

    assert (states.startall_waiting, states.waiting_guests, states.failed_starts) == (True, (100,), ())


def test_startall_counts_as_waiting_until_systemd_has_started_its_unit(node: Node) -> None:
    node.configure(100)
    node.write("etc/systemd/system/multi-user.target.wants/pve-guests.service", "")
    node.write("run/systemd/units/invocation:pveproxy.service", "")
    assert node.states().waiting_guests == (100,)

    node.write("run/systemd/units/invocation:pve-guests.service", "")
    assert node.states().waiting_guests == ()


def join_after_boot(node: Node, *vmids: int) -> None:
    for vmid in vmids:
        node.configure(vmid)
    node.task("startall", "", "OK", "TASK OK\n", at=int(time.time()) - 5)
    node.write("etc/corosync/authkey", "")


def test_cluster_join_after_boot_reports_only_untouched_onboot_guests_as_missed(node: Node) -> None:
    join_after_boot(node, 100, 101, 102, 103)
    node.task("qmshutdown", 101, "OK")
    # VM 102 was powered off from inside. VM 103 was created, restored, moved here or set to onboot after the boot.
    node.task("qmstart", 102, "OK")
    os.utime(node.root / "etc/pve/local/qemu-server/103.conf")
    node.configure(104, "onboot: 0\n")
    node.configure(105, "onboot: 1\ntemplate: 1\n")
    node.configure(106, "onboot: 1\nlock: suspended\n")
    node.task("vzdump", 100, "OK")

    states = node.states()

    assert (states.missed_guests, states.joined_after_boot, states.failed_starts) == ((100,), True, ())


def test_missed_onboot_check_reads_no_guest_config_after_a_normal_boot(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    join_after_boot(node, 100)
    os.utime(node.root / "etc/corosync/authkey", (0, 0))
    monkeypatch.delattr(program.Probe, "local_guests")

    assert node.states().missed_guests == ()


@pytest.mark.parametrize("log", ["waiting for quorum ...\n", "Starting VM 101\n"])
def test_no_onboot_guest_is_reported_as_missed_while_startall_waits_or_runs(node: Node, log: str) -> None:
    join_after_boot(node, 100)
    node.task("startall", "", None, log)

    assert node.states().missed_guests == ()


@pytest.mark.parametrize("reaches_the_boot", [True, False])
def test_missed_onboot_guests_are_reported_only_if_the_rotated_task_index_covers_the_boot(
    node: Node, reaches_the_boot: bool
) -> None:
    node.task("stopall" if reaches_the_boot else "vzdump", "", "OK", at=1 if reaches_the_boot else 0)
    index = node.root / "var/log/pve/tasks/index"
    index.rename(index.with_suffix(".1"))
    join_after_boot(node, 100)

    assert node.states().missed_guests == ((100,) if reaches_the_boot else ())


@pytest.mark.parametrize(
    ("unit", "is_missed"),
    [
        ("LoadState=loaded ActiveState=failed Job=", True),
        ("LoadState=loaded ActiveState=inactive Job=", True),
        ("LoadState=loaded ActiveState=inactive Job=142", False),
        ("LoadState=loaded ActiveState=activating Job=142", False),
        ("LoadState=masked ActiveState=inactive Job=", False),
    ],
)
def test_onboot_guests_are_missed_if_the_pve_guests_unit_is_neither_queued_nor_masked(
    node: Node, unit: str, is_missed: bool
) -> None:
    node.configure(100)
    node.write("etc/systemd/system/multi-user.target.wants/pve-guests.service", "")
    node.write("run/systemd/units/invocation:pveproxy.service", "")
    node.write("usr/bin/systemctl", f"#!/bin/sh\nprintf '%s\\n' {unit}\n").chmod(0o755)

    states = node.states()

    assert (states.missed_guests, states.startall_waiting) == (((100,), False) if is_missed else ((), True))
    assert not states.joined_after_boot


def test_running_tasks_are_listed_and_the_latest_task_of_a_guest_even_if_it_has_ended(node: Node) -> None:
    node.task("qmsnapshot", 100, "OK")
    node.task("vzdump", "", None)

    states = node.states()

    assert (states.running_tasks, states.latest_tasks["100"]) == ((("vzdump", ""),), os.getpid())


def test_lab_vm_answers_as_real_qemu_does() -> None:
    capture = Path(__file__).parents[2] / "fixtures/qemu-10.0/qmp/io-error.qmp"
    _, _, status, disks = (json.loads(line).get("return") for line in capture.read_text().splitlines())
    vm = guest_process.VmState()
    vm.monitor("x-lab-set", {"full_disk": "virtio0"})

    assert vm.monitor("query-status", {}) == status
    assert vm.monitor("query-block", {})[0].items() <= disks[0].items()
