"""The source of the guests' last samples, on files that the real librrd and a private rrdcached have written."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.facts.guests.last_samples import LAST_SAMPLES, RUNNING_BEFORE_BOOT
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.section import PollAnswers
from pvefleet.facts.sources import Answer, ParseCache
from tests.support.local_sources import run_sources
from tests.support.waiting import HANG_TIMEOUT_SECONDS

START = 1_700_000_040
"""A full minute, years ago."""
RUNNING, STOPPED = "2:0:4096:0:9:0:0:0:0:0", "2:U:4096:U:9:0:U:U:U:U"
"""The first ten columns of an idle and of a stopped guest."""
PVE_8, PVE_9 = "pve2-vm", "pve-vm-9.0"
_LAYOUTS = {PVE_8: (0, 70), PVE_9: (7, 1440)}
"""The number of further columns, and of rows of one minute."""


@dataclass
class Node:
    """A directory of RRD files, and the socket of its rrdcached."""

    directory: Path
    daemon: subprocess.Popen[bytes]

    def ask(self, *commands: str) -> None:
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rw") as stream:
            connection.settimeout(HANG_TIMEOUT_SECONDS)
            connection.connect(f"{self.directory}/socket")
            for command in commands:
                print(command, file=stream, flush=True)
                assert (reply := stream.readline()).startswith("0 "), reply

    def create(self, vmid: int, layout: str = PVE_9) -> Path:
        file, (more, rows) = self.directory / layout / str(vmid), _LAYOUTS[layout]
        if not file.exists():
            file.parent.mkdir(exist_ok=True)
            names = ["maxcpu", "cpu", "maxmem", "mem", *(f"other{number}" for number in range(6 + more))]
            columns = [f"DS:{name}:GAUGE:120:0:U" for name in names]
            archives = [f"RRA:{kind}:0.5:{minutes}:{rows}" for kind in ("AVERAGE", "MAX") for minutes in (1, 30)]
            create = ["perl", "-MRRDs", "-e", "RRDs::create(@ARGV) or die RRDs::error", str(file)]
            subprocess.run([*create, "-s", "60", "-b", str(START - 600), *columns, *archives], check=True)
        return file

    def send(self, vmid: int, values: str, first: int, last: int, layout: str = PVE_9, *, flush: bool = True) -> None:
        """Add a sample every 10 s, from *first* to *last* seconds after START."""
        file, values = self.create(vmid, layout), values + ":U" * _LAYOUTS[layout][0]
        updates = [f"UPDATE {file} {START + second}:{values}" for second in range(first, last + 1, 10)]
        self.ask(*updates, *[f"FLUSH {file}"] * flush)

    def read(self, section=LAST_SAMPLES, *, slowdown: int = 100) -> Seen:
        (source,) = section.sources
        shell = source.shell.replace("/var/lib/rrdcached/db", str(self.directory))
        shell = shell.replace("/proc/stat", f"{self.directory}/stat")
        shell = shell.replace("/var/run/rrdcached.sock", f"{self.directory}/socket")
        assert "/var/" not in shell
        answers = run_sources(replace(source, shell=f"slowdown={slowdown}\n{shell}", seconds=HANG_TIMEOUT_SECONDS))
        return section.parse(PollAnswers.from_answers(answers, frozenset(), ParseCache()))

    def states(self) -> list[tuple[int, int, int | None]]:
        """Return each sample with its times in seconds after START."""
        return [
            (sample.vmid, sample.at - START, sample.stopped_since and sample.stopped_since - START)
            for sample in self.read().value
        ]


@pytest.fixture
def node() -> Iterator[Node]:
    if not shutil.which("rrdcached") or subprocess.run(["perl", "-MRRDs", "-e1"], check=False).returncode:
        pytest.skip("rrdcached or librrds-perl is not installed")
    # The path of a socket is too short for tmp_path.
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name).resolve()
        options = ["-l", f"unix:{directory}/socket", "-p", f"{directory}/pid", "-b", str(directory), "-B"]
        with subprocess.Popen(["rrdcached", "-g", *options]) as daemon:
            try:
                deadline = time.monotonic() + HANG_TIMEOUT_SECONDS
                while not _accepts(directory / "socket"):
                    assert daemon.poll() is None
                    assert time.monotonic() < deadline
                    time.sleep(0.01)
                yield Node(directory, daemon)
            finally:
                daemon.kill()


def _accepts(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as connection:
        return connection.connect_ex(str(path)) == 0


@pytest.mark.parametrize("layout", _LAYOUTS)
def test_last_sample_has_the_time_and_the_state_years_later(node: Node, layout: str) -> None:
    node.send(100, RUNNING, 0, 5030, layout)
    node.send(101, STOPPED, 0, 5030, layout)

    assert node.states() == [(100, 5030, None), (101, 5030, 1440)]


def test_samples_in_the_write_cache_count_and_are_not_flushed(node: Node) -> None:
    node.send(100, STOPPED, 0, 2000)
    node.send(100, RUNNING, 2010, 2200, flush=False)
    node.send(101, STOPPED, 0, 2000)
    node.send(101, STOPPED, 2010, 2200, flush=False)
    node.send(102, STOPPED, 2010, 2200, flush=False)
    before = [node.create(vmid).read_bytes() for vmid in (100, 101, 102)]

    assert node.states() == [(100, 2200, None), (101, 2200, 60), (102, 2200, 2010)]
    assert [node.create(vmid).read_bytes() for vmid in (100, 101, 102)] == before


@pytest.mark.parametrize(("flush", "since"), [(True, 2160), (False, 2110)])
def test_guest_that_its_node_has_shut_down_is_stopped_only_since_then(node: Node, flush: bool, since: int) -> None:
    node.send(100, RUNNING, 0, 2100)
    node.send(100, STOPPED, 2110, 2200, flush=flush)

    assert node.states() == [(100, 2200, since)]


@pytest.mark.parametrize(("flush", "since"), [(True, 3060), (False, 3000)])
def test_stopped_time_starts_again_after_a_gap_such_as_a_reboot(node: Node, flush: bool, since: int) -> None:
    node.send(100, STOPPED, 0, 2400)
    node.send(100, STOPPED, 3000, 3200, flush=flush)

    assert node.states() == [(100, 3200, since)]


@pytest.mark.parametrize("layout", _LAYOUTS)
@pytest.mark.parametrize(("outage", "flush"), [(150, True), (150, False), (4 * 3600, True), (20 * 3600, True)])
def test_state_before_the_boot_is_that_of_the_last_sample_before_the_outage(node, layout, outage, flush) -> None:
    crash, boot = 7200, 7200 + outage
    node.send(100, RUNNING, 0, crash, layout, flush=flush)
    node.send(101, RUNNING, 0, 3000, layout)
    node.send(101, STOPPED, 3010, crash, layout, flush=flush)
    for vmid in (100, 101):
        node.send(vmid, STOPPED, boot + 30, boot + 300, layout, flush=flush)
    node.send(102, RUNNING, boot + 30, boot + 300, layout, flush=flush)
    (node.directory / "stat").write_text(f"cpu 1 2\nbtime {START + boot}\n")

    assert node.read(RUNNING_BEFORE_BOOT).value == {100: True, 101: False}


def test_upgraded_node_reports_both_files_of_a_guest(node: Node) -> None:
    node.send(100, STOPPED, 0, 0, PVE_8)
    node.send(100, RUNNING, 500, 600, PVE_9)
    shutil.copy(node.create(100, PVE_8), node.directory / PVE_8 / "101.old")

    assert sorted(node.states()) == [(100, 0, 0), (100, 600, None)]


def test_new_and_damaged_files_have_no_sample_and_hide_no_other(node: Node) -> None:
    node.create(100)
    node.create(101).write_bytes(b"")
    node.send(102, STOPPED, 0, 100)
    node.create(102).write_bytes(node.create(102).read_bytes()[:5000])
    node.send(103, RUNNING, 0, 100)

    assert node.states() == [(103, 100, None)]


def test_node_without_files_has_no_samples(node: Node) -> None:
    assert node.states() == []


def test_files_are_read_without_rrdcached(node: Node) -> None:
    node.send(100, RUNNING, 0, 100)
    node.daemon.kill()
    node.daemon.wait()

    assert node.states() == [(100, 100, None)]


@pytest.mark.slow
def test_hung_rrdcached_fails_the_source_before_its_timeout(node: Node) -> None:
    node.send(100, STOPPED, 0, 100)
    node.daemon.send_signal(signal.SIGSTOP)

    assert node.read(slowdown=1).kind is ProblemKind.FAILED


@pytest.mark.parametrize("text", ["100 1700000000 stopped\n", "100 1700000000 paused\n", "100 17000"])
def test_unexpected_output_is_not_understood(text: str) -> None:
    answers = PollAnswers({"last-samples": Answer(0, text.encode(), b"")}, 0.0, 0.0)

    assert LAST_SAMPLES.parse(answers).kind is ProblemKind.NOT_UNDERSTOOD
