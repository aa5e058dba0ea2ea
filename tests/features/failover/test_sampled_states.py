"""Without a black box, Proxmox VE's statistics on the other nodes tell which guests a dead node was running."""

from __future__ import annotations

import pytest

from pvefleet.engine.planning import plan_reads
from pvefleet.facts.demand import asked_by
from pvefleet.facts.guests.last_samples import LAST_SAMPLES
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.features.drill.predict import DRILL_SECTIONS
from pvefleet.features.failover.procedure import Failover
from pvefleet.features.failover.starts import forecast_states, known_states
from pvefleet.features.status.sections import STATUS_SECTIONS
from pvefleet.model.quorum.departure import left_membership_at
from tests.journeys.dead_node import CT, VM, Setup, Storage
from tests.journeys.dead_node_prompts import FAILOVER, STATED, Site
from tests.support.in_memory.state.guest_statistics import RUNNING, last_samples_answer
from tests.support.in_memory.world import World

HOUR = 3600
SOURCE = LAST_SAMPLES.name
FROM_STATISTICS = "last state known from Proxmox VE's statistics: "


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path, Setup())


def samples(site, stopped_seconds, *, age=8):
    """Return samples from *age* seconds before pve03 left."""
    return last_samples_answer(left_membership_at(site.model.facts(EVIDENCE), "pve03") - age, stopped_seconds)


def states(site):
    return known_states(site.model.facts(*plan_reads(Failover)), "pve03")


def running(site):
    return [vmid for vmid in (VM, CT) if site.model.nodes_running(vmid)]


def test_failover_does_not_start_a_guest_that_the_statistics_show_stopped(site):
    site.model.override(SOURCE, samples(site, {VM: HOUR, CT: RUNNING}))

    code, text = site.type(FAILOVER, STATED)

    assert (code, running(site), site.model.owner(VM)) == (0, [CT], "pve01"), text
    assert f"{FROM_STATISTICS}VM 104, CT 105" in text
    assert "moved but not started (stopped before the failure): VM 104" in text
    assert "assumed to have been running" not in text


def test_was_running_names_the_guests_for_which_onboot_decides(site):
    site.model.override(SOURCE, samples(site, {CT: RUNNING}))

    code, text = site.type(f"{FAILOVER} --start was-running", STATED)

    assert (code, running(site)) == (0, [CT]), text
    assert f"{FROM_STATISTICS}CT 105 last state unknown; using onboot instead: VM 104" in text


def test_restore_does_not_assume_that_a_guest_with_a_sample_was_running(tmp_path):
    site = Site(tmp_path, Setup(Storage.BACKUPS))
    site.model.override(SOURCE, samples(site, {VM: HOUR, CT: RUNNING}))

    _, lines = site.screen(f"pvefleet guest.restore {VM},{CT} --plan --off pve03=unplugged")

    assert "started afterwards: guest 105" in " ".join(lines), "\n".join(lines)


@pytest.mark.parametrize("answer", [(124, "", ""), (142, "", ""), (2, "", "Can't locate RRDs.pm"), (0, "104 ?\n", "")])
def test_failover_starts_every_guest_if_the_statistics_cannot_be_read(site, answer):
    site.model.override(SOURCE, answer)

    code, text = site.type(FAILOVER, STATED)

    assert running(site) == [VM, CT], text
    assert code == 0, text
    assert "assumed to have been running (no black box record): VM 104, CT 105" in text


@pytest.mark.parametrize(("age", "counts"), [(0, True), (60, True), (61, False), (-1, False)])
def test_only_a_sample_from_the_last_minute_before_the_departure_counts(site, age, counts):
    site.model.override(SOURCE, samples(site, {VM: HOUR, CT: RUNNING}, age=age))

    assert states(site) == ({VM: False, CT: True} if counts else {})


def test_guest_that_stopped_shortly_before_its_node_is_unknown(site):
    site.model.override(SOURCE, samples(site, {VM: 1799, CT: 1800}))

    assert states(site) == {CT: False}


@pytest.mark.parametrize("other", ["pve01", "pve02"])
@pytest.mark.parametrize(
    ("stopped_seconds", "age", "expected"),
    [(RUNNING, 40, {VM: False}), (60, 20, {VM: False}), (RUNNING, 10, {VM: True}), (HOUR, -100, {})],
    ids=["older", "with a gap", "newer", "of another owner"],
)
def test_newest_sample_of_all_nodes_decides(site, other, stopped_seconds, age, expected):
    site.model.override(SOURCE, samples(site, {VM: HOUR}, age=20))
    site.model[other].overrides[SOURCE] = samples(site, {VM: stopped_seconds}, age=age)

    assert states(site) == expected


def test_samples_of_other_guests_and_of_a_node_outside_the_cluster_do_not_count(site):
    site.model.override(SOURCE, samples(site, {999: HOUR}))
    site.model.add_standalone_node("pve04").overrides[SOURCE] = samples(site, {VM: HOUR})

    assert states(site) == {}


def test_no_sample_counts_if_the_departure_is_unknown(site):
    site.model.override(SOURCE, samples(site, {VM: HOUR}))
    site.model.override("memberships", (1, "", "no journal"))

    assert states(site) == {}


def test_black_box_takes_precedence(tmp_path):
    site = Site(tmp_path, Setup(has_agent=True))
    site.model.override(SOURCE, samples(site, {VM: HOUR, CT: RUNNING}))

    code, text = site.type(FAILOVER, STATED)

    assert (code, running(site)) == (0, [VM, CT]), text
    assert FROM_STATISTICS not in text


def test_forecast_uses_the_samples_that_the_other_nodes_have():
    world = World()
    for vmid in (100, 101, 102, 103):
        world.vm(vmid, "pve03", "memory: 512\n", status="running" if vmid == 100 else "stopped")
    now = world["pve01"].now
    world.override(SOURCE, last_samples_answer(now - 5, {100: RUNNING, 101: HOUR, 102: 60}))
    world["pve03"].overrides[SOURCE] = last_samples_answer(now - 5, {103: HOUR})

    assert forecast_states(world.facts(*DRILL_SECTIONS), "pve03") == {100: True, 101: False}


def test_failover_reads_the_statistics_in_its_first_poll_and_the_status_does_not(site):
    cluster = site.model.facts(*plan_reads(Failover))

    assert LAST_SAMPLES in asked_by(lambda facts: known_states(facts, "pve03"), cluster) & plan_reads(Failover)
    assert LAST_SAMPLES not in STATUS_SECTIONS
