"""guest.unlock where it differs from snapshot.unlock, and the command that guest.console chooses."""

from __future__ import annotations

from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guests import GUESTS
from pvefleet.guests.console import Console, console_of
from pvefleet.guests.selection import select_single_guest
from pvefleet.guests.unlock import RemoveLock
from pvefleet.snapshots.unlock import UnlockGuest
from tests.support.power_stage import guests
from tests.support.snapshot_stage import SnapshotWorld, staged


@pytest.mark.parametrize(
    ("procedure", "lock", "dead", "codes"),
    [
        (RemoveLock("100"), "backup", "", []),
        (RemoveLock("100"), "copy", "", []),
        (RemoveLock("100"), "suspended", "", ["SNT-E-0010"]),
        (RemoveLock("100"), "backup", "pve03", ["SNT-E-0012"]),
        (UnlockGuest("100"), "backup", "pve03", []),
    ],
)
def test_guest_unlock_takes_any_stale_lock_but_needs_every_node(
    tmp_path: Path, procedure: RemoveLock, lock: str, dead: str, codes: list[str]
) -> None:
    world = SnapshotWorld()
    world.vm(100, "pve01", f"lock: {lock}\n")
    if dead:
        world.kill(dead)
    facts = staged(tmp_path, world).process("plan").site().observe(procedure.reads)

    report = planning.plan(procedure, facts, ()).report

    assert [finding.code for finding in report.findings if finding.code.startswith("SNT")] == codes


def console(folder: Path, vmid: str, options: str = "") -> Console:
    stage = guests(folder)
    stage.cluster.shared.confs["pve01", "qemu", 100] += options
    facts = stage.process("plan").site().observe(frozenset({GUESTS, GUEST_CONFIGS}))
    return console_of(select_single_guest(facts, vmid))


def test_a_container_and_a_vm_with_a_serial_socket_have_a_console(tmp_path: Path) -> None:
    assert console(tmp_path / "ct", "102").argv == ("pct", "console", "102")
    assert console(tmp_path / "vm", "100", "serial1: socket\n").argv == ("qm", "terminal", "100")


def test_a_vm_without_a_serial_socket_is_offered_a_free_port(tmp_path: Path) -> None:
    with pytest.raises(Refused) as refused:
        console(tmp_path, "100", "serial0: /dev/ttyS0\n")

    assert "qm set 100 --serial1 socket" in refused.value.hint
