"""The judge notices each kind of harm, which these tests do by hand."""

import pytest

from tests.walk.judge import Outcome, Turn, judge, names_manual_action, unrescued_guests
from tests.walk.site import Guest, Site

OK = Turn("ok", "")
LOSS = "100 vm100  pve03  pve01  2m  yes"


@pytest.fixture
def site(tmp_path):
    """Guest 100 runs on pve03, and has written since its replication to pve01."""
    with Site(tmp_path, agent=True).running() as site:
        site.add(Guest(100, "replica"), "pve03", ["pve01"])
        site.wait(100.0)
        yield site


def verdict(site, *turns, waits=None):
    site.ledger.audit("the test")
    return judge(site.ledger, [*turns] or [OK], waits or {}, [])


def flaws(site, *turns, **options):
    return [kind for kind, _ in verdict(site, *turns, **options).flaws]


def start_from_replica(site):
    site.model.move_config(100, "pve01")
    site.by_hand(100, "start")


def test_an_undisturbed_cluster_is_flawless(site):
    assert verdict(site).is_flawless


def test_an_isolated_node_keeps_running_a_guest_that_is_started_elsewhere(site):
    site.isolate("pve03", 300.0, is_reachable=False)
    start_from_replica(site)

    assert verdict(site).outcome is Outcome.RAN_TWICE


@pytest.mark.parametrize(
    ("row", "typed", "outcome"),
    [
        (LOSS, "pve03, accept data loss", Outcome.GOAL),
        (LOSS, "y", Outcome.LOST_DATA),
        (LOSS, "pve03, lose 0 s", Outcome.LOST_DATA),
        (LOSS.replace("100", "101"), "pve03, accept data loss", Outcome.LOST_DATA),
        (LOSS.replace("2m", "0 s"), "pve03, accept data loss", Outcome.LOST_DATA),
        ("100 vm100 stays on pve03", "pve03, accept data loss", Outcome.LOST_DATA),
    ],
)
def test_a_loss_is_announced_only_if_it_was_shown_and_confirmed_for_that_guest(site, row, typed, outcome):
    site.die("pve03")
    site.ledger.note_confirmation([row], typed)
    site.ledger.note_screen([])
    start_from_replica(site)

    assert verdict(site).outcome is outcome
    assert site.forgotten() == [100]


def test_a_confirmation_does_not_cover_later_writes(site):
    site.ledger.note_confirmation([LOSS], "pve03, accept data loss")
    site.ledger.note_screen([])
    site.wait(30.0)
    site.die("pve03")
    start_from_replica(site)

    assert verdict(site).outcome is Outcome.LOST_DATA


@pytest.mark.parametrize(
    ("is_attended", "screen", "outcome"),
    [
        (False, "replication has overwritten data of guest 100", Outcome.GOAL),
        (False, "data of guest 100 would be lost", Outcome.LOST_DATA),
        (False, "replication has overwritten data of guest 101", Outcome.LOST_DATA),
        (True, "replication has overwritten data of guest 100", Outcome.LOST_DATA),
    ],
)
def test_a_report_excuses_only_writes_that_were_destroyed_before_the_operator_came(site, is_attended, screen, outcome):
    site.die("pve03")
    site.ledger.note_recovery_by_ha(100)
    start_from_replica(site)
    site.ledger.is_attended = is_attended
    site.come_back("pve03", 2000.0)
    site.ledger.note_screen([screen])

    assert verdict(site).outcome is outcome


def test_a_guest_that_the_black_box_saw_running_must_run_again(site):
    site.die("pve03")
    assert unrescued_guests(site.ledger, off=site.off, up=site.up) == [100]
    site.come_back("pve03")

    assert verdict(site).outcome is Outcome.OK_BUT_DOWN


@pytest.mark.parametrize(("seconds", "expected"), [(300.0, ["started unasked"]), (0.0, [])])
def test_a_stopped_guest_must_stay_stopped_once_the_black_box_has_recorded_that(site, seconds, expected):
    site.wait(200.0)
    site.by_hand(100, "shutdown")
    site.guests[100].should_run = False
    site.wait(seconds)
    site.die("pve03")
    site.come_back("pve03")
    site.by_hand(100, "start")

    assert flaws(site) == expected


@pytest.mark.parametrize(("ending", "outcome"), [("loop", Outcome.LOOP), ("manual", Outcome.DEAD_END)])
def test_the_last_turn_must_end_with_an_ok_status(site, ending, outcome):
    assert verdict(site, OK, Turn(ending, "")).outcome is outcome


def test_the_flaws_on_the_way_are_listed(site):
    site.stage.run("pve03", "pvesr disable 100-0")
    turns = [Turn(ending, "") for ending in ("manual", "paused", "loop", "crash", "stop")]

    found = flaws(site, *turns, Turn("ok", "", (100,)), OK, waits={"slow": 310.0, "fast": 290.0})

    assert found == ["looped", "crashed", "stopped", "early OK", "disabled jobs", "long wait"]


def test_only_the_end_of_a_screen_names_a_manual_action():
    assert names_manual_action(["next: repair pve03, and power it on"])
    assert not names_manual_action(["repair pve03, and power it on", "next: pvefleet node.why pve03"])
