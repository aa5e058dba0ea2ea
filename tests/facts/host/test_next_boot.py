"""Tests for the source that reads a node's next kernel and whether the SSH client runs on that node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.facts.host.next_boot import NEXT_BOOT, SOURCES, NextBoot
from pvefleet.model.nodes.next_boot import kernel_findings
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources

pytestmark = pytest.mark.clocked

OLD, NEW = "6.8.12-9-pve", "6.14.11-4-pve"


def read_next_boot(node: Path, login: str = "192.0.2.9 50000 192.0.2.1 22") -> NextBoot:
    (node / "osrelease").write_text(f"{OLD}\n")
    shell = SOURCES[0].shell.replace("/proc/sys/kernel", str(node)).replace("/boot/", f"{node}/boot/")
    shell = f"SSH_CONNECTION='{login}'\n{shell.replace('/etc/kernel', f'{node}/kernel')}"
    found = NEXT_BOOT.parse(run_sources(replace(SOURCES[0], shell=shell))).value
    assert found is not None
    return found


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for directory in ("boot", "kernel"):
        (tmp_path / directory).mkdir()
    for kernel in (OLD, NEW):
        (tmp_path / "boot" / f"vmlinuz-{kernel}").touch()
    return tmp_path


def test_next_boot_uses_the_newest_kernel_unless_another_is_pinned(node: Path) -> None:
    assert read_next_boot(node) == NextBoot(OLD, (NEW, OLD))
    assert read_next_boot(node).kernel == NEW

    (node / "kernel/proxmox-boot-pin").write_text(f"{OLD}\n")
    assert read_next_boot(node).kernel == OLD

    (node / "kernel/next-boot-pin").write_text(f"{NEW}\n")
    assert read_next_boot(node).kernel == NEW


def test_next_boot_ignores_a_pinned_kernel_that_is_not_installed(node: Path) -> None:
    (node / "kernel/proxmox-boot-pin").write_text("5.15.0-1-pve\n")

    assert read_next_boot(node).kernel == NEW


def test_next_boot_uses_the_running_kernel_if_no_kernel_is_installed(node: Path) -> None:
    for file in (node / "boot").iterdir():
        file.unlink()

    assert read_next_boot(node).kernel == OLD


@pytest.mark.parametrize(
    ("login", "is_on_node"),
    [("192.0.2.9 50000 192.0.2.1 22", False), ("192.0.2.1 50000 192.0.2.1 22", True), ("", False)],
)
def test_ssh_client_counts_as_on_the_node_if_it_connects_from_the_nodes_own_address(
    node: Path, login: str, is_on_node: bool
) -> None:
    assert read_next_boot(node, login).client_is_on_node is is_on_node


def test_kernel_finding_is_reported_only_if_the_next_boot_uses_a_newer_kernel() -> None:
    world = World(3)
    world["pve01"].overrides["next-boot"] = (0, f"running {OLD}\ninstalled {OLD}\ninstalled {NEW}\n", "")
    world["pve02"].overrides["next-boot"] = (0, f"running {NEW}\ninstalled {OLD}\ninstalled {NEW}\npinned {OLD}\n", "")

    assert [finding.subject for finding in kernel_findings(world.facts(NEXT_BOOT))] == ["pve01"]
    assert list(kernel_findings(world.facts())) == []
