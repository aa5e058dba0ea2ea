"""Tests for the checks that Ceph is healthy and that a node is safe to stop, based on each node's ``ceph`` output."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.storage.ceph import CEPH, CEPH_STOP
from pvefleet.model.ceph import health as ceph_health
from tests.support.ceph_model import Ceph
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.in_memory.world import World


def ceph(world: World) -> Ceph:
    assert world.ceph is not None
    return world.ceph


def collect_facts(world: World) -> ClusterFacts:
    return world.facts(CEPH, CEPH_STOP)


def set_pg_states(**counts: int) -> Callable[[World], object]:
    return lambda world: ceph(world).states.update({name.replace("_", "+"): count for name, count in counts.items()})


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (lambda world: ceph(world).flags.append("noout"), ""),
        (set_pg_states(active_clean_scrubbing_deep=2, active_clean_remapped=1), ""),
        (set_pg_states(stale_active_clean=2), "Ceph has 2 placement groups in state stale+active+clean"),
        (set_pg_states(active_clean_inconsistent=1), "Ceph has 1 placement group in state active+clean+inconsistent"),
        (set_pg_states(unknown=33), "Ceph has 33 placement groups in state unknown"),
        (lambda world: ceph(world).down.append(4), "Ceph OSDs are down: osd.4"),
        (lambda world: world.kill("pve03"), "only 2 of 3 Ceph monitors are in quorum"),
        (lambda world: (world.kill("pve03"), world.kill("pve02")), "could not query Ceph: ceph status timed out"),
    ],
    ids=["noout", "scrubbing", "stale", "inconsistent", "unknown", "an OSD is down", "a monitor is down", "no quorum"],
)
def test_ceph_is_healthy_only_with_all_monitors_and_osds_up_and_clean_placement_groups(
    fault: Callable[[World], object], why: str
) -> None:
    world = make_ceph_world()
    fault(world)

    verdict = ceph_health.is_ceph_healthy(collect_facts(world))

    assert (verdict.met, verdict.why) == (not why, why)


def test_osd_that_is_marked_out_fails_the_osd_check_only_if_it_was_in_before() -> None:
    world = make_ceph_world()
    ceph(world).down.append(4)
    ceph(world).out.append(4)
    facts = collect_facts(world)

    assert ceph_health.are_osds_up(facts).met
    assert ceph_health.active_osd_ids(facts) == (0, 1, 2, 3, 5)
    assert ceph_health.are_osds_up(facts, before=(0, 4)).why == "Ceph OSDs are down: osd.4"

    ceph(world).down.clear()
    assert ceph_health.are_osds_up(collect_facts(world), before=(0, 4)).why == "Ceph OSDs are marked out: osd.4"


def remove_monitor(world: World) -> None:
    """Simulate a monitor that was removed from Ceph, but whose data directory still exists on pve02."""
    world["pve02"].overrides["ceph-stop-monitors"] = (0, "invalid mon(s) specified: [pve02]\n", "")


@pytest.mark.parametrize(
    ("fault", "why"),
    [
        (lambda world: None, ""),
        (
            lambda world: setattr(ceph(world), "min_size", 3),
            "stopping the OSDs on pve02 would take 33 placement groups",
        ),
        (lambda world: world.kill("pve03"), "stopping the OSDs on pve02 would take 33 placement groups offline"),
        (
            lambda world: ceph(world).mons.remove("pve03"),
            "the Ceph monitors would lose quorum without pve02: not enough",
        ),
        (lambda world: world["pve02"].overrides.update({"ceph-stop-osds": (124, "", "")}), "could not query Ceph"),
        (remove_monitor, "could not query Ceph: ceph mon ok-to-stop: unrecognized result"),
    ],
    ids=["healthy", "min_size", "another node is down", "two monitors", "no manager", "a removed monitor"],
)
def test_node_is_safe_to_stop_only_if_ceph_ok_to_stop_confirms_its_osds_and_monitor(
    fault: Callable[[World], object], why: str
) -> None:
    world = make_ceph_world()
    fault(world)

    verdict = ceph_health.is_ok_to_stop(collect_facts(world), node="pve02")

    assert verdict.met is not bool(why)
    assert verdict.why.startswith(why), verdict.why


def test_node_is_not_safe_to_stop_while_placement_groups_are_in_an_unknown_state() -> None:
    world = make_ceph_world()
    output = '{"ok_to_stop":false,"osds":[2,3],"num_ok_pgs":12,"num_not_ok_pgs":0,"unknown_pgs":["4.0"]}'
    world["pve02"].overrides["ceph-stop-osds"] = (11, f"\n{output}\n", "Error EAGAIN: 1 pgs have unknown state")

    assert "in an unknown state" in ceph_health.is_ok_to_stop(collect_facts(world), node="pve02").why


def test_ceph_ok_to_stop_check_passes_for_every_node_of_a_cluster_without_ceph() -> None:
    facts = collect_facts(make_drain_world())

    assert all(ceph_health.is_ok_to_stop(facts, node=name).met for name in ("pve01", "pve02", "pve03"))
    assert ceph_health.monitor_nodes(facts) == ()
