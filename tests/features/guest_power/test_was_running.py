"""guest.start --was-running: what the black box keeps across boots, and which guests are chosen from it."""

from __future__ import annotations

import hashlib
import json
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import planning
from pvefleet.facts.agent.black_box import BLACK_BOX, LAST_SEEN, LastGuest, LastSeen, parse_summary
from pvefleet.facts.agent.boot_records import BOOT_RECORDS, TASK_HISTORY
from pvefleet.facts.observation import Seen
from pvefleet.features.agent import black_box_content
from pvefleet.features.agent.black_box_on_node import keep
from pvefleet.features.failover.decide import StartPolicy
from pvefleet.features.guest_power.command import start_guests
from pvefleet.features.guest_power.was_running import SECTIONS, Choice, Skipped, choose_guests
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World
from tests.support.plans import facts_for
from tests.support.power_stage import make_power_stage, stage_with_stopped_guests
from tests.support.scenarios import failover
from tests.support.waiting import HANG_TIMEOUT_SECONDS

BOOT = "00000001-2222-3333-4444-555555555555"
UPTIME, LONG = 600, 10 * 86400
TaskRow = tuple[str, int | str, int, int]
"""The type, the VMID, and the seconds since the task started and ended."""


@dataclass(frozen=True)
class Record:
    """One recording of a node, *age* seconds ago. Without a boot ID, it has the keys of release 0.2.0."""

    boot_id: str
    uptime: int
    age: int
    running: tuple[int, ...] = ()
    node: str = "pve01"

    @property
    def line(self) -> str:
        states = {100: "stopped", 101: "stopped"} | dict.fromkeys(self.running, "running")
        listed = [{"vmid": vmid, "name": "", "state": state, "copies": []} for vmid, state in states.items()]
        old = {"format": 1, "node": self.node, "at": NOW - self.age, "fingerprint": "", "guests": listed}
        new = tuple(LastGuest(vmid, "", state, ()) for vmid, state in states.items())
        summary = LastSeen(self.node, NOW - self.age, "", new, self.boot_id, self.uptime)
        return summary.line if self.boot_id else json.dumps(old) + "\n"


CRASH = Record("old", LONG, 2000, (100,))


def black_box(directory: Path, records: Sequence[Record]) -> str:
    """Store the records as a node does, and return what the section's shell source reads."""
    directory.mkdir()
    (directory / "version").write_text("1\n")
    for record in records:
        metadata = {"sha256": hashlib.sha256(b"zip").hexdigest(), "last_seen": {record.node: record.line}, "files": {}}
        keep(directory, json.dumps(metadata).encode() + b"\nzip")
    return shell(BOOT_RECORDS.sources[0].shell.replace(LAST_SEEN, f"{directory}/last-seen"))


def shell(script: str) -> str:
    return subprocess.run(
        ["/bin/sh", "-c", script], check=True, capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS
    ).stdout


def index(*tasks: TaskRow, status: str = "OK") -> str:
    return "".join(
        f"UPID:pve01:00001000:00002000:{int(NOW) - start:08X}:{kind}:{vmid}:root@pam: {int(NOW) - end:08X} {status}\n"
        for kind, vmid, start, end in tasks
    )


def rebooted(directory: Path, records: Sequence[Record], history: str = "", extent: str = "complete") -> World:
    """Return a cluster that booted ten minutes ago. VM 101 has onboot, and *history* holds the tasks of pve01."""
    stage, box = stage_with_stopped_guests(directory / "stage"), black_box(directory / "box", records)
    stage.world.shared.confs["pve01", "qemu", 101] += "onboot: 1\n"
    for node in stage.world.nodes.values():
        node.uptime = UPTIME
        node.overrides["boot-records"] = (0, box, "")
        node.overrides["task-history"] = (0, f"{extent}\n{history}" if node.name == "pve01" else "complete\n", "")
    return stage.world


def choose(world: World, selector: str = "100,101") -> Choice:
    return choose_guests(world.facts(*SECTIONS), selector, ())


@pytest.mark.parametrize("crash", [CRASH, replace(CRASH, boot_id="")], ids=["current agent", "agent 0.2.0"])
@pytest.mark.parametrize(
    "later",
    [
        [],
        [Record(BOOT, 60, 540), Record(BOOT, 360, 240)],
        [Record("between", 60, 1300), Record("between", 360, 1000)],
        [Record("between", 60, 1000), Record(BOOT, 60, 540)],
    ],
    ids=["not recorded again", "recorded again", "two reboots", "two reboots, recorded again"],
)
def test_start_was_running_selects_guests_from_the_state_recorded_before_the_crash(
    tmp_path: Path, crash: Record, later: list[Record]
) -> None:
    choice = choose(rebooted(tmp_path, [crash, *later]))

    assert choice.vmids == [100]
    assert choice.ages["pve01"] == pytest.approx(2000, abs=30)


@pytest.mark.parametrize(
    "records",
    [
        [Record("older", LONG, 2 * LONG, (100,)), Record("old", LONG, 2000)],
        [CRASH, Record("between", 60, 1600, (100,)), Record("between", 360, 1300)],
    ],
    ids=["off for days", "returned and powered itself off"],
)
def test_start_was_running_skips_a_guest_that_was_already_off_before_the_last_boot(
    tmp_path: Path, records: list[Record]
) -> None:
    assert choose(rebooted(tmp_path, records)).vmids == []


def test_start_was_running_includes_guests_that_a_node_shutdown_stopped_just_before_the_last_record(
    tmp_path: Path,
) -> None:
    history = index(("stopall", "", 2050, 1950), ("qmshutdown", 101, 2049, 2020), ("qmshutdown", 100, 2019, 1951))

    assert choose(rebooted(tmp_path, [CRASH], history)).vmids == [100, 101]


def test_start_was_running_skips_guests_that_a_node_shutdown_stopped_long_before_the_last_record(
    tmp_path: Path,
) -> None:
    history = index(("stopall", "", 9050, 8950), ("qmshutdown", 101, 9049, 9020), ("startall", "", 8000, 7990))

    assert choose(rebooted(tmp_path, [CRASH], history)).vmids == [100]


@pytest.mark.parametrize(
    ("tasks", "reason"),
    [
        ([("qmshutdown", 100, 2010, 1990)], Skipped.STOPPED),
        ([("qmstart", 100, 300, 299), ("qmstop", 100, 200, 199)], Skipped.STOPPED),
        ([("stopall", "", 1900, 1800), ("qmshutdown", 100, 1899, 1801), ("stopall", "", 900, 899)], Skipped.STOPPED),
        ([("qmstart", 100, 300, 299)], Skipped.HAS_RUN),
        ([("qmdestroy", 100, 300, 299), ("qmcreate", 100, 200, 199)], Skipped.REPLACED),
    ],
)
def test_start_was_running_skips_a_guest_that_was_stopped_restarted_or_replaced_after_the_last_record(
    tmp_path: Path, tasks: list[TaskRow], reason: Skipped
) -> None:
    choice = choose(rebooted(tmp_path, [CRASH], index(*tasks)))

    assert (choice.vmids, choice.skipped) == ([], {reason: [100]})


def test_start_was_running_includes_a_guest_that_started_between_the_last_record_and_the_crash(tmp_path: Path) -> None:
    assert choose(rebooted(tmp_path, [CRASH], index(("qmstart", 101, 1900, 1899)))).vmids == [100, 101]


def test_start_was_running_includes_a_guest_whose_start_failed_after_the_boot(tmp_path: Path) -> None:
    history = index(("qmstart", 100, 300, 299), status="storage 'nfs' is not online")

    assert choose(rebooted(tmp_path, [CRASH], history)).vmids == [100]


@pytest.mark.parametrize(
    ("own", "history", "vmids"),
    [
        ([], "", [100]),
        ([Record("old", LONG, 1999)], "", [100]),
        ([Record("old", LONG, 700)], "", []),
        ([], index(("qmstart", 100, 300, 299), ("qmshutdown", 100, 200, 199)), []),
    ],
    ids=["no own record", "failed together", "off on its new node", "stopped on its new node"],
)
def test_start_was_running_includes_a_failed_over_guest_unless_it_was_later_off_on_its_new_node(
    tmp_path: Path, own: list[Record], history: str, vmids: list[int]
) -> None:
    world = rebooted(tmp_path, [replace(CRASH, node="pve03"), *own], history)
    world.kill("pve03")

    assert choose(world, "100").vmids == vmids


def test_start_was_running_reports_deleted_guests_and_stopped_ha_resources_as_skipped(tmp_path: Path) -> None:
    records = [replace(CRASH, running=(100, 555)), Record("old", LONG, 2000, (102, 103), "pve02")]

    choice = choose(rebooted(tmp_path, records), "")

    assert (choice.vmids, choice.skipped) == ([100, 102], {Skipped.STOPPED: [103], Skipped.DELETED: [555]})


def test_start_was_running_includes_guests_of_a_node_that_has_not_rebooted_only_on_request(tmp_path: Path) -> None:
    world = rebooted(tmp_path, [CRASH, Record("old", LONG, LONG + 60, (102,), "pve02")])
    world["pve02"].uptime = LONG

    assert (choose(world, "").vmids, choose(world, "").not_rebooted) == ([100], ["pve02"])
    assert choose(world, "@all").vmids == [100, 102]


@pytest.mark.parametrize(("records", "extent"), [([CRASH], "rotated"), ([], "rotated"), ([CRASH], "garbage")])
def test_start_was_running_is_refused_if_the_task_history_is_incomplete_or_unreadable(
    tmp_path: Path, records: list[Record], extent: str
) -> None:
    world = rebooted(tmp_path, records, index(("vzdump", "", 300, 299)), extent)

    with pytest.raises(Refused, match="on pve01: its task history"):
        start_guests(fleet_of(world), "", was_running=True)


def test_start_was_running_reports_unknown_if_the_recorded_guest_states_cannot_be_read(tmp_path: Path) -> None:
    world = rebooted(tmp_path, [])
    world["pve03"].overrides["boot-records"] = (124, "", "")

    assert choose(world).unknown == {"pve01": "the black box on pve03 could not be read"}


def test_start_was_running_after_a_cluster_shutdown_is_refused_with_a_hint_to_cluster_start(tmp_path: Path) -> None:
    world = rebooted(tmp_path, [CRASH])
    world["pve01"].overrides["last-shutdown"] = (0, f"20261121-032104-0001 manual old {int(NOW) - 900}\n", "")

    with pytest.raises(Refused) as refused:
        start_guests(fleet_of(world), "", was_running=True)

    assert refused.value.hint.endswith("cluster.start")


@pytest.mark.parametrize(
    ("records", "vmids", "note"),
    [
        ([CRASH], "100", "from before the boot: pve01 33"),
        ([], "101", "using onboot"),
        ([Record("old", 9, 900)], "", ""),
    ],
)
def test_start_was_running_plan_explains_how_the_guests_were_selected(
    tmp_path: Path, records: list[Record], vmids: str, note: str
) -> None:
    world = rebooted(tmp_path, records)
    procedure = start_guests(fleet_of(world), "", was_running=True)

    report = planning.plan(procedure, facts_for(procedure, world), ()).report

    assert (procedure.guests, report.refusals) == (vmids, ())
    assert note in " ".join(report.impact)


def test_start_was_running_reads_rotated_and_active_task_logs_despite_nul_bytes_from_a_power_cut(
    tmp_path: Path,
) -> None:
    (logs := tmp_path / "tasks").mkdir()
    (logs / "index.1").write_text(index(("vzdump", "", 9000, 8000)))
    (logs / "index").write_text(index(("qmstart", 101, 1900, 1899)) + "\0" * 90)
    (logs / "active").write_text(index(("qmstop", 100, 1800, 1799)).replace("pam: ", "pam: 1 "))
    world = rebooted(tmp_path, [CRASH])
    text = shell(TASK_HISTORY.sources[0].shell.replace("/var/log/pve/tasks", str(logs)))
    world["pve01"].overrides["task-history"] = (0, text, "")

    choice = choose(world)

    assert (choice.vmids, choice.skipped) == ([101], {Skipped.STOPPED: [100]})


def test_guest_state_record_counts_a_paused_vm_as_running_but_not_a_vm_in_prelaunch_for_a_backup(
    tmp_path: Path,
) -> None:
    world = make_power_stage(tmp_path).world
    world.qemu_states |= {100: "prelaunch", 101: "paused"}

    summary = next(black_box_content.node_summaries(world.facts(*black_box_content.SECTIONS)))

    assert ([vmid for vmid, _ in summary.running.guests], summary.boot_id) == ([101], BOOT)


@pytest.mark.parametrize(
    ("records", "started", "note"),
    [
        ([], {100, 101}, "using onboot instead"),
        ([Record("old", LONG, 2000, (101,), "pve02")], {101}, "record that is 33"),
        ([Record("old", LONG, 2000, (101,), "pve02"), Record("new", 60, 900, (), "pve02")], {101}, "record that is 15"),
    ],
    ids=["no record", "one crash", "second crash before the guests returned"],
)
def test_failover_with_was_running_starts_only_the_guests_that_were_running(
    tmp_path: Path, records: list[Record], started: set[int], note: str
) -> None:
    wish = replace(failover.FAILOVER.wish, guests="100,101", start=StartPolicy.WAS_RUNNING)
    procedure = replace(failover.FAILOVER, wish=wish)
    facts = facts_for(procedure, failover.make_failover_stage(tmp_path / "stage").process("one").run_context())
    summaries = tuple(map(parse_summary, black_box(tmp_path / "box", records).splitlines()))
    holder = facts.nodes[0].with_value(BLACK_BOX, Seen("black box", summaries))

    plan = planning.plan(procedure, replace(facts, nodes=(holder, *facts.nodes[1:])), ())

    assert {guest.vmid for guest in plan.premise.going if guest.start} == started
    assert note in plan.report.impact[1]


@pytest.mark.parametrize(
    ("records", "started", "note"),
    [
        ([], {100, 101}, "assumed to have been running (no black box record): VM 100, VM 101"),
        ([Record("old", LONG, 2000, (101,), "pve02")], {101}, "not started (stopped before the failure): VM 100"),
    ],
    ids=["no record", "one guest was stopped"],
)
def test_failover_with_unless_stopped_starts_the_guests_that_are_not_known_to_have_been_stopped(
    tmp_path: Path, records: list[Record], started: set[int], note: str
) -> None:
    wish = replace(failover.FAILOVER.wish, guests="100,101", start=StartPolicy.UNLESS_STOPPED)
    procedure = replace(failover.FAILOVER, wish=wish)
    facts = facts_for(procedure, failover.make_failover_stage(tmp_path / "stage").process("one").run_context())
    summaries = tuple(map(parse_summary, black_box(tmp_path / "box", records).splitlines()))
    holder = facts.nodes[0].with_value(BLACK_BOX, Seen("black box", summaries))

    plan = planning.plan(procedure, replace(facts, nodes=(holder, *facts.nodes[1:])), ())

    assert {guest.vmid for guest in plan.premise.going if guest.start} == started
    assert set(plan.premise.owed) == {*started, 102}, "guest 102 is not selected, and stays behind"
    assert any(line.endswith(note) for line in plan.report.impact)
