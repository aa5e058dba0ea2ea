"""Tests for running commands on the local host with ``LocalNode``."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pvefleet.core.errors import OutcomeUnknown, TimedOut
from pvefleet.core.node import CommandResult, Node
from pvefleet.transport.local import LocalNode

pytestmark = pytest.mark.clocked

NODE = LocalNode("pve01")


def sh(script: str, *, timeout: float = 10, stdin: bytes = b"") -> CommandResult:
    return NODE.run(("/bin/sh", "-c", script), timeout=timeout, stdin=stdin)


def run_until_timeout(script: str, timeout: float) -> tuple[TimedOut, float]:
    start = time.monotonic()
    with pytest.raises(TimedOut) as caught:
        sh(script, timeout=timeout)
    return caught.value, time.monotonic() - start


def exits_soon(pid: int) -> bool:
    """Return whether the process disappears or becomes a zombie within five seconds."""
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline:
        try:
            if ") Z " in Path(f"/proc/{pid}/stat").read_text():
                return True
        except (FileNotFoundError, ProcessLookupError):
            return True
        time.sleep(0.01)
    return False


def test_local_node_implements_the_node_interface() -> None:
    node: Node = NODE
    node.close()
    assert (node.name, node.via) == ("pve01", "local")


class TestResults:
    def test_local_command_returns_stdout_and_stderr_separately_as_bytes(self) -> None:
        result = sh(r"printf '\377\000\n'; printf 'w\303' >&2; exit 3")
        assert result == CommandResult(3, b"\xff\x00\n", b"w\xc3")

    @pytest.mark.parametrize(
        ("script", "exit_status"),
        [("exit 0", 0), ("exit 124", 124), ("exit 255", 255), ("kill -9 $$", 137), ("kill -15 $$", 143)],
    )
    def test_local_command_reports_its_exit_status_or_128_plus_the_signal(self, script: str, exit_status: int) -> None:
        assert sh(script).exit == exit_status

    def test_local_program_that_does_not_exist_exits_with_127(self) -> None:
        assert NODE.run(("no-such-program",), timeout=5).exit == 127

    def test_local_file_that_is_not_executable_exits_with_126(self, tmp_path: Path) -> None:
        plain = tmp_path / "plain"
        plain.write_text("x")
        assert NODE.run((str(plain),), timeout=5).exit == 126

    def test_local_command_receives_arguments_with_shell_characters_unchanged(self) -> None:
        awkward = ("", "a b", "'", '"', "$HOME", "*", "\n", "ü", "-n", "\\")
        assert NODE.run(("printf", "%s|", *awkward), timeout=5).stdout.decode() == "".join(f"{a}|" for a in awkward)

    def test_local_command_gets_a_minimal_login_environment(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setenv("LANG", "de_DE.UTF-8")
        monkeypatch.setenv("TZ", "Asia/Tokyo")
        names = dict(line.split("=", 1) for line in NODE.run(("env",), timeout=5).text.splitlines())
        assert names.keys() == {"PATH", "LC_ALL", "HOME", "USER", "LOGNAME", "SHELL"}
        assert names["LC_ALL"] == "C.UTF-8"
        assert "/usr/sbin" in names["PATH"].split(":")

    def test_local_command_is_aborted_after_128_megabytes_of_output(self) -> None:
        with pytest.raises(OutcomeUnknown, match="yes on pve01 printed more than 128 MB and was aborted"):
            NODE.run(("yes",), timeout=60)


class TestInput:
    def test_local_command_without_input_reads_end_of_file_on_stdin(self) -> None:
        assert NODE.run(("cat",), timeout=5) == CommandResult(0, b"", b"")

    def test_local_command_streams_large_stdin_and_stdout_without_a_deadlock(self) -> None:
        data = os.urandom(1 << 20) * 20
        assert NODE.run(("cat",), timeout=30, stdin=data).stdout == data

    def test_local_command_may_exit_without_reading_all_of_stdin(self) -> None:
        assert NODE.run(("head", "-c", "1"), timeout=10, stdin=b"x" * 5_000_000) == CommandResult(0, b"x", b"")


class TestTimeout:
    def test_local_command_is_stopped_when_its_timeout_expires(self) -> None:
        error, elapsed = run_until_timeout("sleep 30", 0.3)
        assert error.seconds == 0.3
        assert "stopped" in error.message
        assert elapsed < 20

    def test_local_command_that_ignores_sigterm_is_killed_two_seconds_later(self) -> None:
        error, elapsed = run_until_timeout("trap '' TERM; sleep 30; sleep 30", 0.3)
        assert "stopped" in error.message
        assert 2.2 < elapsed < 20

    def test_timeout_of_a_local_command_also_stops_its_child_processes(self, tmp_path: Path) -> None:
        pid_file = tmp_path / "pid"
        run_until_timeout(f"sleep 30 & echo $! >{pid_file}; wait", 0.5)
        assert exits_soon(int(pid_file.read_text()))

    def test_local_command_that_closes_its_output_is_awaited_until_exit_or_timeout(self) -> None:
        assert sh("exec >&- 2>&-; sleep 0.2; exit 7").exit == 7
        error, _ = run_until_timeout("exec >&- 2>&-; sleep 30", 0.3)
        assert "stopped" in error.message

    @pytest.mark.parametrize("background", ["sleep 30 &", "setsid sleep 30 &"])
    def test_local_command_times_out_if_a_background_child_keeps_its_output_open(
        self, background: str, tmp_path: Path
    ) -> None:
        pid_file = tmp_path / "pid"
        error, elapsed = run_until_timeout(f"{background} echo $! >{pid_file}; exit 0", 0.5)
        assert "kept its output open" in error.message
        assert elapsed < 20
        os.kill(int(pid_file.read_text()), 9)

    def test_a_timed_out_local_command_does_not_block_on_output_written_after_sigterm(self) -> None:
        error, elapsed = run_until_timeout(
            "trap 'head -c 1000000 /dev/zero; exit 0' TERM; while :; do sleep 0.1; done", 0.3
        )
        assert "stopped" in error.message
        assert elapsed < 2


def test_ctrl_c_terminates_a_local_command_without_waiting_for_it(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    interrupt = threading.Timer(0.5, os.kill, args=(os.getpid(), signal.SIGINT))
    interrupt.start()
    start = time.monotonic()
    with pytest.raises(KeyboardInterrupt):
        sh(f"echo $$ >{pid_file}; exec sleep 30", timeout=60)
    assert time.monotonic() - start < 20
    assert exits_soon(int(pid_file.read_text()))


HUNG_FILE_SYSTEM = """
import stat, sys, threading, mfusepy

class Hung(mfusepy.Operations):
    use_ns = True
    def getattr(self, path, fh=None):
        if path == "/":
            return {"st_mode": stat.S_IFDIR | 0o755, "st_nlink": 2}
        return {"st_mode": stat.S_IFREG | 0o444, "st_nlink": 1, "st_size": 10}
    def open(self, path, flags):
        return 3
    def read(self, path, size, offset, fh):
        threading.Event().wait()

mfusepy.FUSE(Hung(), sys.argv[1], foreground=True, nothreads=True)
"""


@pytest.fixture
def hung_mount(tmp_path: Path) -> Iterator[Path]:
    """Mount a file system whose reads never return. A reader sleeps uninterruptibly and survives SIGKILL."""
    mount_point = tmp_path / "hung"
    mount_point.mkdir()
    daemon = subprocess.Popen([sys.executable, "-c", HUNG_FILE_SYSTEM, str(mount_point)], stderr=subprocess.DEVNULL)
    while not mount_point.is_mount():
        if daemon.poll() is not None:
            pytest.skip("FUSE cannot be used here")
        time.sleep(0.01)
    yield mount_point
    daemon.kill()
    daemon.wait()
    subprocess.run(["umount", "--lazy", str(mount_point)], check=True)


def test_local_command_in_uninterruptible_sleep_is_abandoned_after_its_timeout(hung_mount: Path) -> None:
    start = time.monotonic()
    with pytest.raises(TimedOut) as caught:
        NODE.run(("cat", str(hung_mount / "file")), timeout=0.5)
    assert "cannot be killed" in caught.value.message
    assert time.monotonic() - start < 20


def test_importing_local_node_and_fan_out_loads_no_ssh_library() -> None:
    program = (
        "import sys, pvefleet.transport.local, pvefleet.transport.fanout\n"
        "print([name for name in sys.modules if name.split('.')[0] in ('fabric', 'invoke', 'paramiko')])\n"
    )
    root = Path(__file__).parents[2]
    process = subprocess.run([sys.executable, "-c", program], cwd=root, capture_output=True, text=True, timeout=20)
    assert process.stdout == "[]\n"
