"""Test the Ceph runbooks and conditions in a shell whose `ceph` command replays output of Ceph 18.2.7."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.features.runbooks.conditions import Conditions
from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.list_show_print_command import list_runbooks, printable_runbook, show_runbook
from pvefleet.features.runbooks.print_view import paper_markdown
from pvefleet.features.runbooks.values import NodeValue
from tests.support.drain_stage import make_ceph_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.recorded_ceph import without_quorum, world_from_recording

UNKNOWN = 125
DISK = ("osd=2", "device=/dev/sdx")
TREE = "ID  CLASS  WEIGHT  TYPE NAME  STATUS  REWEIGHT  PRI-AFF\n"
OSD_DOWN_AND_OUT = (
    f"{TREE}-7         0.00099      host pve03\n 2    hdd  0.00099          osd.2     down         0  1.00000"
)
QUOTA = "[WRN] POOL_FULL: 1 pool(s) full\n    pool 'vm' is full (running out of quota)"
FULL = "[ERR] OSD_FULL: 3 full osd(s)\n[WRN] POOL_FULL: 1 pool(s) full\n    pool 'vm' is full (no space)"


def recorded_status(state: str) -> str:
    return (Path(__file__).parents[2] / f"fixtures/ceph-18.2/status/{state}.out").read_text()


def pg_stat(states: str) -> str:
    return f"32 pgs: {states}; 72 B data, 1.2 MiB used, 3.0 GiB / 3.0 GiB avail"


@dataclass
class Ceph:
    """A shell in which `ceph` and `pveceph` return the configured answers and record every other call."""

    root: Path

    def answer(self, answers: Mapping[str, str | int]) -> None:
        cases = (
            f"{shlex.quote(arguments)}) {f'exit {text}' if isinstance(text, int) else f'echo {shlex.quote(text)}'} ;;"
            for arguments, text in answers.items()
        )
        for name in ("ceph", "pveceph"):
            (self.root / name).write_text(f'#!/bin/sh\ncase "$*" in {" ".join(cases)} *) echo "$*" >>calls ;; esac\n')
            (self.root / name).chmod(0o755)
        (self.root / "calls").write_text("")

    def status(self, line: str) -> int:
        local, environment = line.replace(" /var/lib/ceph/", " ./"), {"PATH": f"{self.root}:/usr/bin:/bin"}
        return subprocess.run(["sh", "-c", local], cwd=self.root, env=environment, check=False).returncode

    def meets(self, conditions: tuple[Condition, ...]) -> bool:
        return all(self.status(condition.test.line) == 0 for condition in conditions)

    def calls(self, *steps: FilledStep) -> list[str]:
        """Run the commands of the steps whose `if` conditions are met, and return the recorded calls."""
        for step in (step for step in steps if self.meets(step.when)):
            for command in (command for command in step.native if not command.line.startswith("systemctl")):
                self.status(command.line)
        return (self.root / "calls").read_text().splitlines()


@pytest.fixture
def ceph(tmp_path: Path) -> Ceph:
    return Ceph(tmp_path)


def steps(world: World, name: str, *settings: str) -> dict[str, FilledStep]:
    report = show_runbook(fleet_of(world), name, settings=settings, language="en")
    return {step.title: step for step in report.runbook.steps}


def shell_test(name: str) -> str:
    return str(next(getattr(Conditions(str), name)(NodeValue("pve01", "pve01"))).test.line)


@pytest.mark.parametrize(
    ("states", "is_active", "is_clean"),
    [
        ("32 active+clean", True, True),
        ("2 active+clean+scrubbing+deep, 30 active+clean", True, True),
        ("1 active+clean+inconsistent, 31 active+clean", True, False),
        ("32 active+undersized+degraded", True, False),
        ("1 stale+active+clean, 31 active+clean", False, False),
        ("32 undersized+degraded+peered", False, False),
        ("1 unknown, 31 active+clean", False, False),
        ("1 incomplete, 31 active+clean", False, False),
    ],
)
def test_ceph_active_and_clean_conditions_follow_the_placement_group_states(
    ceph: Ceph, states: str, *, is_active: bool, is_clean: bool
) -> None:
    ceph.answer({"pg stat": pg_stat(states)})

    assert [ceph.status(shell_test(name)) for name in ("ceph_active", "ceph_clean")] == [not is_active, not is_clean]


@pytest.mark.parametrize("name", ["ceph_active", "ceph_clean", "ceph_osds_up"])
def test_ceph_runbook_condition_is_unknown_when_the_ceph_command_times_out(ceph: Ceph, name: str) -> None:
    ceph.answer({"pg stat": 124, "osd tree down": 124})

    assert ceph.status(shell_test(name)) == UNKNOWN


def test_leftover_directory_of_a_removed_ceph_monitor_does_not_hide_a_failed_ok_to_stop(ceph: Ceph) -> None:
    for name in ("old", "pve01"):
        (ceph.root / f"mon/ceph-{name}").mkdir(parents=True)
    ceph.answer({"mon ok-to-stop pve01": 16})

    assert ceph.status(shell_test("ceph_without")) != 0


@pytest.mark.parametrize(
    ("states", "tree", "has_recovered"),
    [
        ("32 active+clean", TREE, True),
        ("32 active+clean", OSD_DOWN_AND_OUT, False),
        ("1 stale+active+clean, 31 active+clean", TREE, False),
        ("1 active+clean+inconsistent, 31 active+clean", TREE, False),
    ],
)
def test_ceph_dead_disk_runbook_waits_until_all_osds_are_up_and_all_pgs_are_clean(
    ceph: Ceph, states: str, tree: str, *, has_recovered: bool
) -> None:
    ceph.answer({"pg stat": pg_stat(states), "osd tree down": tree, "health detail": "HEALTH_WARN"})

    assert (
        ceph.meets(steps(make_ceph_world(), "ceph-dead-disk", *DISK)["Wait for Ceph to recover"].after) is has_recovered
    )


@pytest.mark.parametrize(("states", "has_recovered"), [("32 active+clean", True), ("32 stale+active+clean", False)])
def test_ceph_dead_host_runbook_waits_until_all_placement_groups_are_clean(
    ceph: Ceph, states: str, *, has_recovered: bool
) -> None:
    ceph.answer({"pg stat": pg_stat(states), "status": recorded_status("healthy")})

    step = steps(make_ceph_world(), "ceph-dead-host", "node=pve03")["Clear the flag and wait for recovery"]

    assert ceph.meets(step.after) is has_recovered


@pytest.mark.slow
def test_ceph_dead_disk_runbook_skips_safe_to_destroy_on_three_nodes_with_one_osd_each() -> None:
    assert "safe-to-destroy" not in repr(steps(world_from_recording("osd-down"), "ceph-dead-disk", *DISK))
    assert "safe-to-destroy" in repr(steps(make_ceph_world(), "ceph-dead-disk", *DISK))


@pytest.mark.parametrize(("answer", "flag"), [("OSD(s) 2 are safe to destroy", []), (11, ["osd set nobackfill"])])
def test_ceph_dead_disk_runbook_pauses_backfill_until_the_end_if_the_osd_is_not_safe_to_destroy(
    ceph: Ceph, answer: str | int, flag: list[str]
) -> None:
    ceph.answer({"osd safe-to-destroy 2": answer})
    filled = steps(make_ceph_world(), "ceph-dead-disk", *DISK)

    assert ceph.calls(filled["Pause the rebuild"], filled["Wait for Ceph to recover"]) == [
        *flag,
        "osd unset nobackfill",
    ]


@pytest.mark.parametrize(("nodes", "awaited"), [(3, "active"), (4, "active+clean")])
def test_ceph_dead_host_runbook_waits_for_clean_pgs_only_if_enough_nodes_remain_to_recover(
    nodes: int, awaited: str
) -> None:
    (condition,) = steps(make_ceph_world(nodes), "ceph-dead-host", "node=pve03")["Mark its OSDs out"].after

    assert condition.words == f"all Ceph placement groups are {awaited}"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("answer", "is_safe"),
    [
        (pg_stat("32 active+undersized+degraded"), True),
        (pg_stat("1 stale+active+clean, 31 active+clean"), False),
        (1, False),
    ],
)
def test_ceph_runbooks_do_not_destroy_an_osd_that_may_hold_the_last_replica(
    ceph: Ceph, answer: str | int, *, is_safe: bool
) -> None:
    ceph.answer({"pg stat": answer, "osd ls-tree pve03": "4\n5"})
    disk = steps(make_ceph_world(), "ceph-dead-disk", *DISK)["Destroy the OSD"]
    host = steps(make_ceph_world(), "ceph-dead-host", "node=pve03")["Remove its OSDs, its monitor and its manager"]

    destroyed = [call for call in ceph.calls(disk, host) if re.match("osd (destroy|purge)", call)]

    purges = [f"osd purge {osd} --yes-i-really-mean-it" for osd in (4, 5)]
    assert destroyed == (["osd destroy 2 --cleanup 1", *purges] if is_safe else [])


@pytest.mark.parametrize(("keys", "encrypted"), [("[]", ""), ('["dm-crypt/osd/0f3c/luks"]', " --encrypted 1")])
def test_ceph_dead_disk_runbook_creates_the_new_osd_with_the_same_encryption_and_given_options(
    ceph: Ceph, keys: str, encrypted: str
) -> None:
    ceph.answer({"config-key ls": keys})
    filled = steps(make_ceph_world(), "ceph-dead-disk", *DISK, "options=--db_dev /dev/sdy")

    calls = ceph.calls(filled["Create an encrypted OSD"], filled["Create an unencrypted OSD"])

    assert calls == [f"osd create /dev/sdx{encrypted} --db_dev /dev/sdy"]


@pytest.mark.parametrize(("dedicated", "kind", "is_default"), [(0, "ssd", True), (1, "ssd", False), (0, "fast", False)])
def test_ceph_dead_disk_runbook_stops_for_an_osd_with_a_separate_db_or_custom_device_class(
    ceph: Ceph, dedicated: int, kind: str, *, is_default: bool
) -> None:
    ceph.answer({"osd metadata 2": f'"bluefs_dedicated_db": "{dedicated}",', "osd crush get-device-class osd.2": kind})

    assert (
        ceph.meets(steps(make_ceph_world(), "ceph-dead-disk", *DISK)["Check the layout of the OSD"].before)
        is is_default
    )


@pytest.mark.parametrize(
    ("health", "ratio", "expected"),
    [
        (FULL, "0.9", ["config-key set pvefleet/full-ratio 0.9", "osd set-full-ratio 0.96"]),
        (FULL, "0.97", ["config-key set pvefleet/full-ratio 0.97"]),
        (QUOTA, "0.95", []),
    ],
)
def test_ceph_full_runbook_raises_the_full_ratio_only_for_a_full_osd_and_below_the_failsafe(
    ceph: Ceph, health: str, ratio: str, expected: list[str]
) -> None:
    ceph.answer(
        {"health detail": health, "osd dump": f"full_ratio {ratio}\nbackfillfull_ratio 0.9", "config-key ls": "[]"}
    )
    _, *filled = steps(make_ceph_world(), "ceph-full").values()

    assert ceph.calls(*filled) == expected
    assert ceph.meets(filled[1].when) is (health == QUOTA)


def test_second_run_of_ceph_full_restores_the_saved_full_ratio_without_overwriting_it(ceph: Ceph) -> None:
    saved = {"config-key ls": '["pvefleet/full-ratio"]', "config-key get pvefleet/full-ratio": "0.9"}
    ceph.answer({"health detail": FULL, "osd dump": "full_ratio 0.96", **saved})
    _, *filled = steps(make_ceph_world(), "ceph-full").values()

    assert ceph.calls(*filled) == ["osd set-full-ratio 0.9"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "name"),
    [
        ("no-quorum", "ceph-no-quorum"),
        ("mon-down", "ceph-no-quorum"),
        ("mgr-down", "ceph-inactive-pgs"),
        ("size1-osd-lost", "ceph-inactive-pgs"),
        ("inconsistent", "ceph-inconsistent-pgs"),
        ("osd-down", "ceph-dead-disk"),
        ("nearfull", "ceph-full"),
        ("full", "ceph-full"),
    ],
)
def test_runbook_list_suggests_exactly_the_matching_runbook_for_each_ceph_fault(state: str, name: str) -> None:
    world = without_quorum() if state == "no-quorum" else world_from_recording(state)

    assert [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits] == [name]


@pytest.mark.parametrize("name", ["ceph-full", "ceph-no-quorum", "ceph-inactive-pgs", "ceph-inconsistent-pgs"])
def test_ceph_runbooks_run_ceph_commands_only_on_a_node_with_ceph_daemons(name: str) -> None:
    world = make_ceph_world(4)
    world["pve01"].overrides["ceph-daemons"] = (0, "", "")

    page = paper_markdown(printable_runbook(fleet_of(world), name, settings=(), language="en"))

    assert set(re.findall(r"(pve0\d)# (?:timeout 20 )?ceph ", page)) == {"pve02"}


@pytest.mark.parametrize(("state", "is_down"), [("healthy", False), ("mon-down-after-restart", True)])
def test_a_monitor_that_is_down_is_recreated_although_ceph_reports_no_health_warning(
    ceph: Ceph, state: str, *, is_down: bool
) -> None:
    """Ceph omits MON_DOWN during the first minute after the leading monitor has started."""
    ceph.answer({"status": recorded_status(state), "health detail": "HEALTH_OK"})

    step = steps(make_ceph_world(), "ceph-no-quorum")["Recreate a monitor that does not start"]

    assert (ceph.meets(step.when), ceph.meets(step.after)) == (is_down, not is_down)


@pytest.mark.parametrize("state", ["healthy", "noout", "osd-down", "mon-down-after-restart"])
@pytest.mark.parametrize("name", ["rolling-reboot", "site-power", "upgrade-8-to-9"])
def test_planned_work_ends_only_with_all_ceph_daemons_up_and_noout_cleared(ceph: Ceph, name: str, state: str) -> None:
    ceph.answer({"status": recorded_status(state), "health detail": "HEALTH_OK"})

    report = printable_runbook(fleet_of(make_ceph_world()), name, settings=(), language="en")

    (step,) = (step for step in report.copies[0].steps if step.title == "Clear the noout flag")
    assert ceph.meets(step.after) is (state == "healthy")
