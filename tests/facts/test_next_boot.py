"""The kernel that a node would boot, and whether we come from the node itself: read by a real shell."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cluster.next_boot import kernel_findings
from pvefleet.facts.next_boot import NEXT_BOOT, SOURCES, NextBoot, parse_next_boot
from tests.support.sources import run
from tests.support.world import World

pytestmark = pytest.mark.clocked

OLD, NEW = "6.8.12-9-pve", "6.14.11-4-pve"


def look(node: Path, login: str = "192.0.2.9 50000 192.0.2.1 22") -> NextBoot:
    (node / "osrelease").write_text(f"{OLD}\n")
    shell = SOURCES[0].shell.replace("/proc/sys/kernel", str(node)).replace("/boot/", f"{node}/boot/")
    shell = f"SSH_CONNECTION='{login}'\n{shell.replace('/etc/kernel', f'{node}/kernel')}"
    found = parse_next_boot(run(replace(SOURCES[0], shell=shell))).value
    assert found is not None
    return found


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for folder in ("boot", "kernel"):
        (tmp_path / folder).mkdir()
    for kernel in (OLD, NEW):
        (tmp_path / "boot" / f"vmlinuz-{kernel}").touch()
    return tmp_path


def test_the_newest_is_booted_unless_another_is_pinned(node: Path) -> None:
    assert look(node) == NextBoot(OLD, (NEW, OLD))
    assert look(node).kernel == NEW

    (node / "kernel/proxmox-boot-pin").write_text(f"{OLD}\n")
    assert look(node).kernel == OLD

    (node / "kernel/next-boot-pin").write_text(f"{NEW}\n")
    assert look(node).kernel == NEW


def test_a_pinned_kernel_that_is_gone_is_not_booted(node: Path) -> None:
    (node / "kernel/proxmox-boot-pin").write_text("5.15.0-1-pve\n")

    assert look(node).kernel == NEW


def test_without_kernels_of_its_own_it_boots_what_runs(node: Path) -> None:
    for file in (node / "boot").iterdir():
        file.unlink()

    assert look(node).kernel == OLD


@pytest.mark.parametrize(
    ("login", "here"), [("192.0.2.9 50000 192.0.2.1 22", False), ("192.0.2.1 50000 192.0.2.1 22", True), ("", False)]
)
def test_who_comes_from_the_nodes_own_address_stands_on_it(node: Path, login: str, here: bool) -> None:
    assert look(node, login).client_is_on_node is here


def test_only_a_newer_kernel_is_told() -> None:
    world = World(3)
    world["pve01"].overrides["next-boot"] = (0, f"running {OLD}\ninstalled {OLD}\ninstalled {NEW}\n", "")
    world["pve02"].overrides["next-boot"] = (0, f"running {NEW}\ninstalled {OLD}\ninstalled {NEW}\npinned {OLD}\n", "")

    assert [one.subject for one in kernel_findings(world.facts(NEXT_BOOT))] == ["pve01"]
    assert list(kernel_findings(world.facts())) == []
