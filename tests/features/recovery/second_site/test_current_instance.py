"""Both sites agree on which instance of a guest is current, and their advice never stops that one."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.cli.other_clusters import OtherClusters
from pvefleet.core.advice import next_steps
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.section import STANDBYS
from pvefleet.features.guests.backup import standby as standby_checks
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.backups import HOUR
from tests.support.pasting import task_result
from tests.support.standby import (
    CONFIGS,
    OTHER_UUID,
    PROD_IS_OFF,
    SiteWorld,
    command_report,
    restored_without_start,
    two_clusters,
    vm_config_with_identity,
)

pytestmark = pytest.mark.slow

HOLD_ORIGINAL = "-H @prod guest.shutdown 100 --hold-for dr"
HOLD_COPY = "-H @dr guest.shutdown 100 --hold-for prod"
DECIDE = "explain SBY-E-0006"


def problems(world: SiteWorld, command: str = "cluster.status") -> dict[str, Finding]:
    reported = command_report(world, command).findings
    return {finding.code: finding for finding in reported if finding.code.startswith(("SBY-E", "SBY-W"))}


def last_line(finding: Finding) -> str:
    return next_steps(finding.advice, finding.code)[-1].command.removeprefix(f"{PROGRAM} ")


def taken_over() -> SiteWorld:
    standby = two_clusters()
    standby.take_over(100)
    return standby


def started_despite_hold() -> SiteWorld:
    standby = restored_without_start()
    standby.set_status("running", 100)
    standby.finished_task("pve01", "qmstart", 100, at=NOW - HOUR / 2)
    return standby


def started_while_prod_was_down() -> SiteWorld:
    standby = started_despite_hold()
    for node in standby.other.nodes.values():
        node.uptime = 300.0
    return standby


def started_while_the_original_is_stopped() -> SiteWorld:
    standby = started_despite_hold()
    standby.other.set_status("stopped", 100)
    return standby


def restored_by_hand() -> SiteWorld:
    standby = two_clusters()
    standby.add_guest(100, CONFIGS[100])
    return standby


def handed_back() -> SiteWorld:
    standby = taken_over()
    standby.hold(100, site="prod", age=HOUR // 2)
    return standby


def returned() -> SiteWorld:
    standby = handed_back()
    standby.other.finished_task("pve01", "qmrestore", 100, at=NOW - 60)
    return standby


def started_after_the_return() -> SiteWorld:
    standby = returned()
    standby.set_status("running", 100)
    return standby


def original_started_despite_hold() -> SiteWorld:
    standby = taken_over()
    standby.other.hold(100, site="dr")
    standby.other.set_status("running", 100)
    return standby


@pytest.mark.parametrize(
    ("history", "advice"),
    [
        (taken_over, HOLD_ORIGINAL),
        (started_while_prod_was_down, HOLD_ORIGINAL),
        (started_while_the_original_is_stopped, HOLD_ORIGINAL),
        (original_started_despite_hold, HOLD_ORIGINAL),
        (started_after_the_return, HOLD_COPY),
        (started_despite_hold, DECIDE),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_both_sites_advise_stopping_the_outdated_instance(history: Callable[[], SiteWorld], advice: str) -> None:
    standby = history()

    for site in (standby, standby.other):
        found = problems(site)
        assert list(found) == ["SBY-E-0006"]
        assert last_line(found["SBY-E-0006"]) == advice


def test_status_of_the_old_site_lets_the_operator_decide_about_a_copy_that_was_restored_by_hand() -> None:
    finding = problems(restored_by_hand().other)["SBY-E-0006"]

    assert last_line(finding) == DECIDE
    assert [command.removeprefix(f"{PROGRAM} ") for command in finding.commands[1:]] == [HOLD_ORIGINAL, HOLD_COPY]


def test_status_of_the_old_site_finds_a_copy_with_another_vmid() -> None:
    standby = two_clusters()
    standby.take_over(100, 900)

    assert last_line(problems(standby.other)["SBY-E-0006"]) == HOLD_ORIGINAL


def with_own_guest() -> SiteWorld:
    standby = two_clusters()
    standby.add_guest(100, f"name: web\n{vm_config_with_identity(100, uuid=OTHER_UUID)}")
    return standby


def returned_long_ago() -> SiteWorld:
    standby = handed_back()
    task = f"UPID:pve01:00000001:00001234:{int(NOW) - 60:08X}:vzdump::root@pam: {int(NOW) - 60:08X} OK"
    standby.other.answer_all("task-history", f"rotated\n{task}\n")
    return standby


def returned_by_hand() -> SiteWorld:
    standby = taken_over()
    standby.set_status("stopped", 100)
    standby.edit(100, "onboot: 1", "onboot: 0")
    standby.other.finished_task("pve01", "qmrestore", 100, at=NOW - 60)
    return standby


@pytest.mark.parametrize(
    "history", [restored_without_start, with_own_guest, returned, returned_long_ago, returned_by_hand]
)
def test_old_site_reports_and_refuses_nothing_if_its_guest_is_current(history: Callable[[], SiteWorld]) -> None:
    prod = history().other
    assert problems(prod) == {}
    prod.set_status("stopped", 100)

    assert command_report(prod, "guest.start 100").refusals == ()


def stopped_on_the_standby() -> SiteWorld:
    standby = taken_over()
    standby.set_status("stopped", 100)
    standby.edit(100, "onboot: 1", "onboot: 0")
    return standby


def started_and_stopped_despite_hold() -> SiteWorld:
    standby = started_despite_hold()
    standby.set_status("stopped", 100)
    return standby


@pytest.mark.parametrize("history", [stopped_on_the_standby, started_and_stopped_despite_hold, handed_back])
def test_old_site_reports_the_newer_data_of_a_stopped_copy(history: Callable[[], SiteWorld]) -> None:
    prod = history().other
    assert last_line(problems(prod)["SBY-W-0010"]) == "-H @dr runbook.show site-return"
    prod.set_status("stopped", 100)

    assert last_line(problems(prod)["SBY-W-0010"]) == HOLD_ORIGINAL
    assert command_report(prod, "guest.start 100").refusals == ("SBY-W-0010:dr",)


def test_guest_start_refuses_an_original_that_the_standby_runs_but_starts_other_guests() -> None:
    prod = taken_over().other
    prod.set_status("stopped", 100, 102)

    assert command_report(prod, "guest.start 100").refusals == ("SBY-E-0006:prod",)
    assert command_report(prod, "guest.start 102").refusals == ()


def test_guest_start_of_a_held_original_is_refused_if_the_copy_has_run_despite_its_hold() -> None:
    prod = started_and_stopped_despite_hold().other
    prod.hold(100, site="dr")

    assert command_report(prod, "guest.start 100").refusals == ("SBY-W-0010:dr",)


def test_status_reports_a_running_held_copy_and_guest_start_releases_it() -> None:
    standby = started_despite_hold()
    standby.other.lose()
    assert last_line(problems(standby)["SBY-W-0015"]) == "-H @dr guest.start 100"
    assert command_report(standby, f"guest.start 100 {PROD_IS_OFF}").refusals == ()

    standby.other.power_on_node()
    standby.other.hold(100, site="dr", age=60)

    assert list(problems(standby)) == ["SBY-W-0015"]
    assert command_report(standby, "guest.start 100").refusals == ()


@pytest.mark.parametrize(
    "fault",
    [
        lambda standby: standby.lose(),
        lambda standby: standby.lose("pve03"),
        lambda standby: standby.answer_all("takeovers", "", 124),
        lambda standby: standby.answer_all("guest-processes", "", 124),
    ],
    ids=["unreachable", "one node unreachable", "records unread", "processes unread"],
)
def test_unread_standby_is_a_note_in_the_status_and_in_guest_start(fault: Callable[[SiteWorld], None]) -> None:
    prod = two_clusters().other
    prod.set_status("stopped", 100)
    fault(prod.other)

    for command in ("cluster.status", "guest.start 100"):
        codes = [finding.code for finding in command_report(prod, command).findings]
        assert [code for code in codes if code.startswith("SBY")] == ["SBY-I-0023"]


def test_a_run_waits_only_once_for_an_unreachable_standby() -> None:
    prod = two_clusters().other
    prod.other.lose()
    with task_result(prod, f"{PROGRAM} guest.list") as (fleet, _, _):
        reader = OtherClusters(fleet, {})
        reader.add_to(prod.facts(), frozenset({STANDBYS}))
        prod.other.power_on_node()

        assert list(standby_checks.unread_standbys(reader.add_to(prod.facts(), frozenset({STANDBYS})))) == ["dr"]


def test_cluster_check_and_a_restore_on_the_old_site_find_the_takeover() -> None:
    prod = taken_over().other
    prod.set_status("stopped", 100)
    prod.backup(100, CONFIGS[100])

    assert last_line(problems(prod, "cluster.check")["SBY-E-0006"]) == HOLD_ORIGINAL
    assert command_report(prod, "guest.restore 100").refusals == ("SBY-E-0006:prod",)
