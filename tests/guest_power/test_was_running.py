"""guest.start --was-running: what the black box keeps across boots, and which guests are chosen from it."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from pvefleet.agent.black_box_on_node import keep
from pvefleet.engine import planning
from pvefleet.guest_power.procedures import StartGuests
from pvefleet.guest_power.was_running import SECTIONS, Choice, Skipped, choose_guests
from tests.support.power_stage import stopped_guests
from tests.support.world import NOW

BOOT = "11111111-2222-3333-4444-555555555555"
UPTIME, LONG = 600, 10 * 86400
Record = tuple[str, int, int, list[int]]
"""The boot ID, the uptime, the age in seconds and the running guests."""
TaskRow = tuple[str, int | str, int, int]
"""The type, the VMID, and the seconds since the task started and ended."""
CRASH: Record = ("old", LONG, 2000, [100])


def black_box(folder: Path, records: Sequence[Record]) -> str:
    folder.mkdir()
    (folder / "version").write_text("1\n")
    for boot_id, uptime, age, vmids in records:
        running = {"at": NOW - age, "fingerprint": "", "vmids": vmids}
        boots = {"pve01": {"boot_id": boot_id, "uptime": uptime, "running": running}}
        metadata = {"sha256": hashlib.sha256(b"zip").hexdigest(), "last_seen": {}, "files": {}, "boots": boots}
        keep(folder, json.dumps(metadata).encode() + b"\nzip")
    return "".join(path.read_text() for path in folder.glob("boots/*.json"))


def choose(folder: Path, records: Sequence[Record], *tasks: TaskRow, extent: str = "complete") -> Choice:
    stage, box = stopped_guests(folder / "stage"), black_box(folder / "box", records)
    stage.cluster.shared.confs["pve01", "qemu", 101] += "onboot: 1\n"
    history = "".join(
        f"UPID:pve01:00001000:00002000:{int(NOW) - start:08X}:{kind}:{vmid}:root@pam: {int(NOW) - end:08X} OK\n"
        for kind, vmid, start, end in tasks
    )
    for node in stage.world.nodes.values():
        node.uptime = UPTIME
        node.overrides["boot-records"] = (0, box, "")
        node.overrides["task-history"] = (0, f"{extent}\n{history}", "")
    return choose_guests(stage.process("plan").site().observe(frozenset(SECTIONS)), "100,101", ())


@pytest.mark.parametrize(
    "later",
    [
        [],
        [(BOOT, 60, 540, []), (BOOT, 360, 240, [])],
        [("between", 60, 1000, [])],
        [("between", 60, 1000, []), (BOOT, 60, 540, [])],
    ],
    ids=["not recorded again", "recorded again", "two reboots", "two reboots, recorded again"],
)
def test_the_record_from_before_the_crash_is_kept(tmp_path: Path, later: list[Record]) -> None:
    choice = choose(tmp_path, [CRASH, *later])

    assert choice.vmids == [100]
    assert choice.ages["pve01"] == pytest.approx(2000, abs=30)


def test_a_guest_that_stayed_off_during_a_long_boot_is_not_started(tmp_path: Path) -> None:
    assert choose(tmp_path, [("older", LONG, 2 * LONG, [100]), ("old", LONG, 2000, [])]).vmids == []


def test_a_record_from_the_middle_of_a_node_shutdown_is_corrected(tmp_path: Path) -> None:
    tasks = (("stopall", "", 2050, 1950), ("qmshutdown", 101, 2049, 2020), ("qmshutdown", 100, 2019, 1951))

    assert choose(tmp_path, [CRASH], *tasks).vmids == [100, 101]


@pytest.mark.parametrize(
    ("tasks", "reason"),
    [
        ([("qmshutdown", 100, 2010, 1990)], Skipped.STOPPED),
        ([("stopall", "", 1900, 1800), ("qmshutdown", 100, 1899, 1801), ("stopall", "", 900, 899)], Skipped.STOPPED),
        ([("qmstart", 100, 300, 299)], Skipped.HAS_RUN),
        ([("qmigrate", 100, 1900, 1800)], Skipped.MOVED),
        ([("qmdestroy", 100, 300, 299), ("qmcreate", 100, 200, 199)], Skipped.REPLACED),
    ],
)
def test_a_guest_that_changed_after_the_record_is_skipped(
    tmp_path: Path, tasks: list[TaskRow], reason: Skipped
) -> None:
    choice = choose(tmp_path, [CRASH], *tasks)

    assert (choice.vmids, choice.skipped) == ([], {reason: [100]})


def test_a_guest_that_started_between_the_record_and_the_crash_is_started(tmp_path: Path) -> None:
    assert choose(tmp_path, [CRASH], ("qmstart", 101, 1900, 1899)).vmids == [100, 101]


@pytest.mark.parametrize("extent", ["rotated", "garbage"])
def test_an_incomplete_or_unreadable_history_is_unknown(tmp_path: Path, extent: str) -> None:
    choice = choose(tmp_path, [CRASH], ("vzdump", "", 300, 299), extent=extent)

    assert (choice.vmids, list(choice.unknown)) == ([], ["pve01"])


def test_without_a_black_box_onboot_decides_and_the_plan_says_so(tmp_path: Path) -> None:
    choice = choose(tmp_path, [])

    assert choice.vmids == [101]
    assert "using onboot" in " ".join(choice.notes())


def test_an_empty_choice_is_not_a_refusal(tmp_path: Path) -> None:
    procedure = StartGuests("")
    facts = stopped_guests(tmp_path).process("plan").site().observe(procedure.reads)

    assert planning.plan(procedure, facts, ()).report.refusals == ()
