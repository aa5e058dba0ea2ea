"""Tests for the sources that list a node's guests and their processes, run on temporary directories."""

from __future__ import annotations

import os
import select
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from lab.pve import guest_process
from pvefleet.facts.guests import listing as guests
from pvefleet.facts.guests.listing import GuestProcesses, LocalGuest, LocalGuests
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.guest_power.sources.instances import GUEST_INSTANCES
from tests.support.waiting import HANG_TIMEOUT_SECONDS

SOCKETS = """\
Num       RefCount Protocol Flags    Type St Inode Path
0000000000000000: 00000002 00000000 00010000 0001 01 21453 @/var/lib/lxc/101/command
0000000000000000: 00000003 00000000 00000000 0001 03 21454 @/var/lib/lxc/101/command
0000000000000000: 00000002 00000000 00010000 0001 01 21455 /run/dbus/system_bus_socket
0000000000000000: 00000002 00000000 00010000 0001 01 21456 @/var/lib/lxc/template-7/command
"""


class Node:
    """Temporary files that replace a node's PID files, socket table and /etc/pve/local."""

    def __init__(self, directory: Path) -> None:
        self.pids, self.sockets, self.local = directory / "qemu-server", directory / "unix", directory / "local"
        self.vzdump = directory / "vzdump.pid"
        self.pids.mkdir()
        for name in ("qemu-server", "lxc"):
            (self.local / name).mkdir(parents=True)
        self.sockets.write_text(SOCKETS.splitlines(keepends=True)[0])

    def answers(self) -> Answers:
        answers = {}
        for source in (*guests.SOURCES, *GUEST_INSTANCES.sources):
            shell = source.shell.replace("/run/qemu-server", str(self.pids)).replace(
                "/proc/net/unix", str(self.sockets)
            )
            shell = shell.replace("/etc/pve/local", str(self.local)).replace("/run/vzdump.pid", str(self.vzdump))
            result = subprocess.run(
                ["/bin/sh", "-c", shell], capture_output=True, check=False, timeout=HANG_TIMEOUT_SECONDS
            )
            text = result.stdout.replace(str(self.pids).encode(), b"/run/qemu-server")
            text = text.replace(str(self.sockets).encode(), b"/proc/net/unix")
            answers[source.name] = Answer(result.returncode, text, result.stderr)
        return Answers(answers, 0.0, 0.0)

    def running(self) -> GuestProcesses:
        value = guests.processes(self.answers()).value
        assert value is not None
        return value

    def own(self) -> LocalGuests:
        value = guests.guests_here(self.answers()).value
        assert value is not None
        return value


@pytest.fixture
def node(tmp_path: Path) -> Node:
    return Node(tmp_path)


@pytest.fixture
def process() -> Iterator[Callable[..., int]]:
    """Yield a function that starts a process with the given arguments and returns its PID."""
    started = []

    def start(*arguments: str) -> int:
        child = subprocess.Popen([sys.executable, "-c", "input()", *arguments], stdin=subprocess.PIPE)
        started.append(child)
        return child.pid

    yield start
    for child in started:
        child.communicate(b"\n", timeout=HANG_TIMEOUT_SECONDS)


def test_vm_that_pvestatd_starts_to_query_cpu_flags_is_not_a_guest(node: Node, process: Callable[..., int]) -> None:
    (node.pids / "-1.pid").write_text(f"{process()}\n")
    (node.pids / "100.pid").write_text(pid := str(process("-id", "100")))

    answers = node.answers()

    assert (guests.processes(answers).problem, GUEST_INSTANCES.parse(answers).value) == (None, {100: pid})
    assert node.running().vms == {100}


def test_vm_counts_as_running_if_the_process_in_its_pid_file_has_its_vmid(
    node: Node, process: Callable[..., int]
) -> None:
    (node.pids / "100.pid").write_text(f"{process('-id', '100', '-name', 'web,debug-threads=on')}\n")
    (node.pids / "102.pid").write_text(f"{process('-name', 'db', '-id', '102')}\n")

    assert node.running() == GuestProcesses(frozenset({100, 102}), frozenset())


def test_vm_with_a_stale_pid_file_does_not_count_as_running(node: Node, process: Callable[..., int]) -> None:
    (node.pids / "100.pid").write_text(f"{process('-id', '200')}\n")
    (node.pids / "101.pid").write_text(f"{process('100')}\n")
    (node.pids / "103.pid").write_text("4194304\n")
    (node.pids / "104.pid").write_text("")

    assert node.running().vms == frozenset()


def test_container_counts_as_running_if_its_lxc_command_socket_exists(node: Node) -> None:
    node.sockets.write_text(SOCKETS)

    assert node.running().containers == frozenset({101})


def test_guest_process_source_fails_if_the_socket_table_is_unreadable(node: Node, process: Callable[..., int]) -> None:
    (node.pids / "100.pid").write_text(f"{process('-id', '100')}\n")
    node.sockets.unlink()

    assert guests.processes(node.answers()).kind is ProblemKind.FAILED


def test_local_guest_source_tolerates_a_missing_directory_but_fails_on_a_dangling_symlink(node: Node) -> None:
    (node.local / "lxc").rmdir()
    assert node.own() == LocalGuests((), ())

    (node.local / "lxc").symlink_to("gone")
    assert guests.guests_here(node.answers()).kind is ProblemKind.FAILED


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "status", "backup", "answer"),
    [
        ("-machine pc -S", "prelaunch", "running", "stopped"),
        ("-machine pc -S -uuid 1", "prelaunch", "running", "stopped"),
        ("-machine pc -S", "running", "running", "running"),
        ("-machine pc -S", "no answer", "running", "unconfirmed"),
        ("-machine pc -S", "prelaunch", "killed", "running"),
        ("-machine pc -S", "prelaunch", "none", "running"),
        ("-S -machine pc", "prelaunch", "running", "running"),
        ("-machine pc -incoming defer -S", "no answer", "running", "running"),
        ("-machine pc", "no answer", "running", "running"),
    ],
)
def test_vm_is_stopped_while_its_process_only_serves_a_backup(
    node: Node, process: Callable[..., int], arguments: str, status: str, backup: str, answer: str
) -> None:
    (node.pids / "100.pid").write_text(f"{process('-id', '100', *arguments.split())}\n")
    (node.local / "qemu-server/100.conf").write_text("lock: backup\n")
    if backup != "none":
        pid = os.getpid() if backup == "running" else 2**22 + 1
        node.vzdump.write_text(f"UPID:pve01:{pid:08X}:00001234:6B000000:vzdump::root@pam:")
    vm, done = guest_process.VmState(), threading.Event()
    vm.status = status
    server = guest_process.Server(node.pids / "100.qmp", vm)

    def serve() -> None:
        while status != "no answer" and not done.is_set():
            if select.select([server], [], [], 0.02)[0]:
                server.step()

    with server.listener, ThreadPoolExecutor() as pool:
        pool.submit(serve)
        try:
            answers = node.answers()
        finally:
            done.set()
    if server.client:
        server.client.close()

    found = guests.processes(answers).value
    assert (found.with_process, 100 in found.running) == ({100}, answer != "stopped")
    assert found.unconfirmed == ({100} if answer == "unconfirmed" else set())
    assert guests.guests_here(answers).value.vms[0].status == answer.replace("unconfirmed", "running")


def test_node_without_guests_reports_no_guest_processes_and_no_local_guests(node: Node) -> None:
    assert node.running() == GuestProcesses(frozenset(), frozenset())
    assert node.own() == LocalGuests((), ())


def test_guest_name_is_read_from_the_current_config_and_not_from_a_snapshot(
    node: Node, process: Callable[..., int]
) -> None:
    directory = node.local / "qemu-server"
    (directory / "100.conf").write_text("#name: not this\nmemory: 64\nname: web\n\n[old]\nname: before\n")
    (directory / "102.conf").write_text("memory: 64\n[old]\nname: before\n")
    (directory / "103.conf").write_text("")
    (directory / "103.conf.tmp.77").write_text("name: half\n")
    (node.local / "lxc/105.conf").write_text("hostname: mail\nname: nothing\n")
    (node.pids / "100.pid").write_text(f"{process('-id', '100')}\n")

    assert node.own() == LocalGuests(
        (LocalGuest(100, "web", "running"), LocalGuest(102, "", "stopped"), LocalGuest(103, "", "stopped")),
        (LocalGuest(105, "mail", "stopped"),),
    )


def test_a_locked_guest_comes_with_the_options_that_its_finding_needs(node: Node) -> None:
    directory = node.local / "qemu-server"
    (directory / "100.conf").write_text("lock: snapshot\nmemory: 64\nonboot: 1\n\n[half]\nsnapstate: prepare\n")
    (directory / "101.conf").write_text("#lock: no\nonboot: 1\n\n[old]\nlock: backup\n")

    (locked,) = node.own().locked

    assert (locked.vmid, locked.conf.get("lock"), locked.conf.get("onboot")) == (100, "snapshot", "1")
    assert [(snapshot.name, snapshot.snapstate) for snapshot in locked.conf.snapshots] == [("half", "prepare")]


def test_local_guest_source_fails_without_pmxcfs_but_guest_processes_are_still_read(node: Node) -> None:
    node.local = node.local.with_name("gone")

    assert guests.guests_here(node.answers()).kind is ProblemKind.FAILED
    assert guests.processes(node.answers()).or_none is not None


@pytest.mark.parametrize("text", ["garbage\n", "/run/qemu-server/x.pid:1\n", "./qemu-server/100.conf\n"])
def test_unexpected_output_of_the_guest_process_source_is_reported_as_unparsable(text: str) -> None:
    answers = Answers({"guest-processes": Answer(0, text.encode(), b"")}, 0.0, 0.0)

    assert guests.processes(answers).kind is ProblemKind.NOT_UNDERSTOOD
