"""Sections are declared once, found without a table, and read from a node's facts."""

from __future__ import annotations

from collections import defaultdict

import pytest

from pvefleet.facts.base import BASE, QUORUM
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.cluster_facts import _PATH_STARTS, NodeFacts
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.guests.room import HOST_RESOURCES, ROOM, STORAGES
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.observation import ProblemKind, Unread, observations_at, observations_in
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import SETTINGS, SETTINGS_SOURCES
from pvefleet.facts.section import ParsedSection, Section, all_sections
from pvefleet.facts.sources import Source
from tests.support.in_memory.world import make_storage_world


def test_the_value_of_a_section_that_was_not_requested_raises_unless_a_fallback_is_named() -> None:
    node = make_storage_world(1).facts(HA).nodes[0]

    assert node[HA] is node.get(HA)
    assert (node.has(ROOM), node.get(ROOM), node[ROOM].storages.or_else(())) == (False, None, ())
    with pytest.raises(Unread, match="not requested by this command"):
        _ = node[ROOM].storages.value
    with pytest.raises(Unread, match="/etc/pve/ha could not be read"):
        _ = node.without(HA)[HA].files.value


def test_a_subset_of_a_section_supplies_its_value() -> None:
    node = make_storage_world(1).facts(STORAGES).nodes[0]

    assert node[ROOM] is node[STORAGES]
    assert not node.has(HOST_RESOURCES)


def test_a_node_that_is_not_in_the_inventory_is_unread() -> None:
    node = make_storage_world(1).facts(HA).node("pve09")

    assert not node.responded
    for seen in (node.quorum, node[HA].files):
        with pytest.raises(Unread, match="pve09 is not listed"):
            _ = seen.value


def test_no_section_of_a_node_that_has_not_responded_has_a_value() -> None:
    node = make_storage_world(1).facts().node("pve09")
    sections = [section for section in all_sections().values() if isinstance(section, ParsedSection)]
    values = {section.name: node[section] for section in sections}
    parts = {name: value if isinstance(value, tuple) else (value,) for name, value in values.items()}

    assert len(parts) > 50
    assert [
        (name, seen.source) for name in parts for part in parts[name] for seen in observations_in(part) if seen.is_read
    ] == []


def test_no_observation_of_a_section_that_was_not_requested_counts_as_polled() -> None:
    node = make_storage_world(1).facts().nodes[0].without(*all_sections().values())
    values = [node[section] for section in all_sections().values() if isinstance(section, ParsedSection)]
    parts = [part for value in values for part in (value if isinstance(value, tuple) else (value,))]

    assert [seen.source for part in parts for seen in observations_in(part) if seen.was_polled] == []


def test_no_property_of_a_node_hides_the_path_of_a_section() -> None:
    node = make_storage_world(1).facts().nodes[0].without(*all_sections().values())
    paths = {*all_sections(), *_PATH_STARTS} - set(dir(NodeFacts))

    assert sorted(path for path in paths if node.part(path) is not None) == []


def test_every_section_of_an_unreachable_node_is_unknown() -> None:
    world = make_storage_world(2)
    world.kill("pve02")
    node = world.facts(*all_sections().values()).nodes[1]

    values = {section: node[section] for section in node.sections if isinstance(section, ParsedSection)}

    assert values[HA].files.kind is ProblemKind.NOT_READ
    assert node.get(HA) is None


def test_the_script_does_not_depend_on_the_order_of_the_requested_sections() -> None:
    sections = list(all_sections().values())

    assert script_for_sections(*sections).script == script_for_sections(*reversed(sections)).script
    assert script_for_sections(HA).sources[0] == BASE.sources[0]
    assert SETTINGS_SOURCES[0] in script_for_sections(SETTINGS).sources


def test_sections_that_share_a_source_name_share_the_source() -> None:
    sources: defaultdict[str, set[Source]] = defaultdict(set)
    for section in set(all_sections().values()) - {BASE, QUORUM}:
        for source in () if section.is_variant else section.sources:
            sources[source.name].add(source)

    assert [name for name, versions in sources.items() if len(versions) > 1] == []


@pytest.mark.parametrize(
    ("path", "section"),
    [("guest_processes", GUESTS), ("replication.jobs", REPLICATION_CONFIG), ("next_boot", NEXT_BOOT), ("ha.files", HA)],
)
def test_a_path_in_the_subject_of_a_finding_names_an_observation_of_its_section(path: str, section: Section) -> None:
    world = make_storage_world(1)

    assert [seen.is_read for seen in observations_at(world.facts(section).nodes[0], (path,))][:1] == [True]
    assert list(observations_at(world.facts(section).nodes[0].without(section), (path,))) == []
