"""Node names are translated in one place."""

import re
from dataclasses import replace
from pathlib import Path

from pvefleet.model.names import node_names
from tests.support.in_memory.world import World

PRODUCT = Path(__file__).parents[2] / "pvefleet"


def test_an_owner_has_its_name_in_hosts_toml_unless_that_file_lacks_the_node():
    world = World(3)
    world.vm(100, "pve02", "memory: 128\n")
    world.vm(101, "pve03", "memory: 128\n")
    polled = world.facts()
    facts = replace(polled, nodes=(polled.nodes[0], replace(polled.nodes[1], name="left")))

    assert [facts.reported_owner(vmid) for vmid in (100, 101)] == ["left", "pve03"]
    assert [node_names(facts).in_cluster(name) for name in ("left", "pve03")] == ["pve02", "pve03"]
    assert [node_names(facts).is_listed(name) for name in ("pve02", "pve03")] == [True, False]


def test_only_the_model_builds_a_map_between_the_names_of_the_polled_nodes():
    name_map = re.compile(r"(\w+)\.(pve_name: \1\.name|name: \1\.pve_name) for \1 in \S*facts\.nodes")

    builders = [str(path.relative_to(PRODUCT)) for path in PRODUCT.rglob("*.py") if name_map.search(path.read_text())]

    assert builders == ["model/names.py"]
