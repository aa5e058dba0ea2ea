"""What a node's script reads of its memory, processors and bridges: the real shell text, on this machine."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts import room
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.room import DeviceMapping, HostResources
from pvefleet.facts.sources import Answer, Answers

SHELL = next(one.shell for one in room.SOURCES if one.name == "room-machinery")
STORAGES = Answer(0, b"Name Type Status Total Used Available %\nlocal dir active 3 1 2 33.33%\n", b"")


def said(text: str) -> Seen[HostResources]:
    answers = {"room-machinery": Answer(0, text.encode(), b""), "room-storages": STORAGES}
    return room.parse_capacity(Answers(answers, 0.0, 0.0)).machinery


def test_this_machine_says_what_it_has() -> None:
    done = subprocess.run(["/bin/sh", "-c", SHELL], capture_output=True, env={"PATH": os.environ["PATH"]}, check=True)

    found = said(done.stdout.decode()).value

    assert found is not None
    total = int(Path("/proc/meminfo").read_text().split()[1]) * 1024
    assert found.memory == total
    assert 0 < found.free <= total
    assert found.cpus == len(os.sched_getaffinity(0))


def test_the_zfs_cache_gives_way_to_guests_down_to_its_minimum() -> None:
    text = "memory 64000\navailable 10000\narc-c_min 2000\narc-size 30000\ncpus 8\nflags sse avx2\nbridge vmbr0\n"

    found = said(text).value

    assert found == HostResources(64000, 38000, 8, frozenset({"sse", "avx2"}), frozenset({"vmbr0"}))


@pytest.mark.parametrize("text", ["", "memory 64000\ncpus 8\n"])
def test_what_was_not_said_is_no_zero(text: str) -> None:
    assert said(text).kind is ProblemKind.NOT_UNDERSTOOD


def test_the_files_of_mappings(tmp_path: Path) -> None:
    """As Proxmox VE writes them: a name, and below it a line for each device of each node."""
    (tmp_path / "pci.cfg").write_text(
        "gpu\n\tmap id=10de:2204,iommugroup=14,node=pve01,path=0000:01:00\n"
        "\tmap id=10de:2204,node=pve02,path=0000:41:00\n\n"
        "vgpu\n\tdescription node=pve09\n\tlive-migration-capable 1\n\tmap id=10de:2231,node=pve02,path=0000:01:00.4\n"
    )
    (tmp_path / "directory.cfg").write_text("photos\n\tmap node=pve03,path=/srv/photos")
    shell = next(one.shell for one in room.SOURCES if one.name == "room-mappings")
    shell = shell.replace("/etc/pve/mapping", str(tmp_path)).replace("iflag=direct ", "")

    done = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, env={"PATH": os.environ["PATH"]}, check=True)

    answers = {"room-mappings": Answer(0, done.stdout, b"")}
    assert room.parse_capacity(Answers(answers, 0.0, 0.0)).mappings.value == (
        DeviceMapping("pci", "gpu", frozenset({"pve01", "pve02"}), live=False),
        DeviceMapping("pci", "vgpu", frozenset({"pve02"}), live=True),
        DeviceMapping("directory", "photos", frozenset({"pve03"}), live=False),
    )


def test_something_else_than_mappings_is_not_understood() -> None:
    seen = room.parse_capacity(Answers({"room-mappings": Answer(0, b"cat: no such file\n", b"")}, 0.0, 0.0)).mappings
    assert seen.kind is ProblemKind.NOT_UNDERSTOOD
