"""A poll reads what the checks ask of the cluster, and a verdict never rests on a section that was left out."""

from __future__ import annotations

from functools import cache, cached_property

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine.demands import decide, missing_from, poll_for, reads_of, serving_from_one_poll
from pvefleet.facts.base import BASE, NO_BASE, QUORUM
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.section import Login
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from tests.support.in_memory.world import World


@pytest.fixture
def world():
    world = World(3)
    world.add("vm:100", "pve02")
    return world


def watchdog_if_guests_are_known(cluster):
    node = cluster.node("pve02")
    return node.guest_processes.is_read and node.watchdog.is_read


def test_the_nodes_are_polled_again_until_a_check_has_everything_that_it_asks(world):
    polls = []

    def poll(reads):
        polls.append(reads)
        return world.facts(BASE, *reads)

    cluster = poll_for(poll, [watchdog_if_guests_are_known])

    assert polls == [set(), {GUESTS}, {GUESTS, HA}]
    assert watchdog_if_guests_are_known(cluster)


def test_a_check_that_first_tests_for_a_section_asks_for_it_too(world):
    assert reads_of([lambda cluster: cluster.node("pve01").has(HA)], world.facts()) == {HA}


@pytest.mark.parametrize("answer", ["ha", "guests", "replication", "storages"])
def test_a_cached_answer_asks_for_its_sections_each_time(world, answer):
    cluster, question = world.facts(), lambda cluster: getattr(cluster, answer)
    question(cluster)

    assert reads_of([question], cluster) == reads_of([question], world.facts()) != set()


@pytest.mark.parametrize("model", [Cluster, ClusterNode])
def test_the_model_has_no_cache_that_hides_what_it_asks(model):
    members = (member for base in model.__mro__ for member in vars(base).values())

    assert not any(isinstance(member, cached_property) for member in members)


def test_code_that_only_uses_what_was_polled_asks_for_nothing(world):
    assert reads_of([if_polled()(watchdog_if_guests_are_known)], world.facts(GUESTS)) == set()


def test_a_login_is_tested_only_for_the_node_that_a_check_names(world):
    assert reads_of([lambda cluster: cluster.login_error("pve03")], world.facts()) == {Login("pve03")}


@pytest.mark.parametrize(
    ("polled", "asked", "is_missing"),
    [
        ({REPLICATION}, REPLICATION_CONFIG, False),
        ({REPLICATION_CONFIG}, REPLICATION, True),
        ({HA}, QUORUM, False),
        ({QUORUM}, BASE, True),
        ({NO_BASE}, QUORUM, True),
    ],
)
def test_a_section_provides_its_subsets_but_a_subset_does_not_provide_the_section(polled, asked, is_missing):
    assert bool(missing_from(frozenset(polled), frozenset({asked}))) is is_missing


def test_requests_for_parts_of_an_expected_poll_cost_one_poll(world):
    poll = cache(lambda reads: world.facts(BASE, *reads))

    poll_for(serving_from_one_poll(poll, frozenset({GUESTS, HA})), [watchdog_if_guests_are_known])

    assert poll.cache_info().misses == 1


def test_a_refusal_counts_only_if_the_poll_had_everything_that_was_asked(world):
    def refuse_without_ha(cluster):
        if not cluster.node("pve02").watchdog.is_read:
            raise Refused("no watchdog")
        return "planned"

    def poll(reads):
        return world.facts(BASE, *reads)

    assert decide(refuse_without_ha, poll(frozenset()), frozenset(), poll) == "planned"
    world.kill("pve02")
    with pytest.raises(Refused, match="no watchdog"):
        decide(refuse_without_ha, poll(frozenset()), frozenset(), poll)
