"""Sections are declared once, found without a table, and read from a node's facts."""

from __future__ import annotations

from collections import defaultdict

import pytest

from pvefleet.facts.base import BASE, QUORUM
from pvefleet.facts.cluster import script_for_sections
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import SETTINGS, SETTINGS_SOURCES
from pvefleet.facts.section import ParsedSection, SectionNotRequested, all_sections
from pvefleet.facts.sources import Source
from tests.support.in_memory.world import make_storage_world


def test_a_section_that_was_not_requested_raises_unless_it_is_read_with_get() -> None:
    node = make_storage_world(1).facts(HA).nodes[0]

    assert node[HA] is node.get(HA) is node.ha
    assert (node.get(ROOM), node.room) == (None, None)
    with pytest.raises(SectionNotRequested, match="room"):
        node[ROOM]
    with pytest.raises(SectionNotRequested, match="ha"):
        node.without(HA)[HA]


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


def test_every_shorthand_attribute_names_a_parsed_section() -> None:
    names = [name for attribute in vars(NodeFacts).values() for name in getattr(attribute, "names", ())]

    assert "ha" in names
    assert [name for name in names if not isinstance(all_sections().get(name), ParsedSection)] == []
