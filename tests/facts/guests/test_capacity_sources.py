"""Tests for the sources that read a node's memory, CPUs, bridges and resource mappings, run by a real shell."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.guests import room
from pvefleet.facts.guests.room import DeviceMapping, HostResources
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.sources import Answer, Answers

SHELL = next(source.shell for source in room.SOURCES if source.name == "room-machinery")
STORAGES = Answer(0, b"Name Type Status Total Used Available %\nlocal dir active 3 1 2 33.33%\n", b"")


def parse_resources(text: str) -> Seen[HostResources]:
    answers = {"room-machinery": Answer(0, text.encode(), b""), "room-storages": STORAGES}
    return room.parse_capacity(Answers(answers, 0.0, 0.0)).machinery


def test_capacity_source_reports_the_memory_and_cpu_count_of_the_test_host() -> None:
    result = subprocess.run(["/bin/sh", "-c", SHELL], capture_output=True, env={"PATH": os.environ["PATH"]}, check=True)

    resources = parse_resources(result.stdout.decode()).value

    assert resources is not None
    total = int(Path("/proc/meminfo").read_text().split()[1]) * 1024
    assert resources.memory == total
    assert 0 < resources.free <= total
    assert resources.cpus == os.cpu_count()


def test_zfs_arc_above_its_minimum_size_counts_as_free_memory() -> None:
    text = "memory 64000\navailable 10000\narc-c_min 2000\narc-size 30000\ncpus 8\nflags sse avx2\n"
    text += 'links [{"ifname": "vmbr0"}]\n'

    resources = parse_resources(text).value

    assert resources == HostResources(64000, 38000, 8, frozenset({"sse", "avx2"}), frozenset({"vmbr0"}))


@pytest.mark.parametrize("text", ["", "memory 64000\ncpus 8\n"])
def test_capacity_output_with_missing_values_is_unparsable_and_not_read_as_zero(text: str) -> None:
    assert parse_resources(text).kind is ProblemKind.NOT_UNDERSTOOD


def test_resource_mappings_are_read_with_their_nodes_and_live_migration_flag(tmp_path: Path) -> None:
    """The files have the format of Proxmox VE: a name, followed by one line for each device of each node."""
    (tmp_path / "pci.cfg").write_text(
        "gpu\n\tmap id=10de:2204,iommugroup=14,node=pve01,path=0000:01:00\n"
        "\tmap id=10de:2204,node=pve02,path=0000:41:00\n\n"
        "vgpu\n\tdescription node=pve09\n\tlive-migration-capable 1\n\tmap id=10de:2231,node=pve02,path=0000:01:00.4\n"
    )
    (tmp_path / "directory.cfg").write_text("photos\n\tmap node=pve03,path=/srv/photos")
    shell = next(source.shell for source in room.SOURCES if source.name == "room-mappings")
    shell = shell.replace("/etc/pve/mapping", str(tmp_path)).replace("iflag=direct ", "")

    result = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, env={"PATH": os.environ["PATH"]}, check=True)

    answers = {"room-mappings": Answer(0, result.stdout, b"")}
    assert room.parse_capacity(Answers(answers, 0.0, 0.0)).mappings.value == (
        DeviceMapping("pci", "gpu", frozenset({"pve01", "pve02"}), live=False),
        DeviceMapping("pci", "vgpu", frozenset({"pve02"}), live=True),
        DeviceMapping("directory", "photos", frozenset({"pve03"}), live=False),
    )


def test_unexpected_output_of_the_mappings_source_is_reported_as_unparsable() -> None:
    mappings = room.parse_capacity(
        Answers({"room-mappings": Answer(0, b"cat: no such file\n", b"")}, 0.0, 0.0)
    ).mappings
    assert mappings.kind is ProblemKind.NOT_UNDERSTOOD
