"""Check the JSON output of guest.list and snapshot.list against their schemas, and the selectors in the manual."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path

import jsonschema
import pytest

from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.listing import snapshot_list
from tests.support.in_memory.world import World
from tests.support.report_output import present

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.mark.parametrize(("command", "build"), [("guest.list", guest_list), ("snapshot.list", snapshot_list)])
@pytest.mark.parametrize("dead", [(), ("pve02",), ("pve01", "pve02", "pve03")])
def test_guest_and_snapshot_list_json_match_their_schemas_with_any_number_of_dead_nodes(
    command: str, build: object, dead: tuple[str, ...]
) -> None:
    world = World(3)
    world.vm(100, "pve01", "tags: a\nparent: s1\n\n[s1]\n#why\nsnaptime: 5\n\n[s2]\nparent: s1\nsnapstate: prepare\n")
    world.ct(101, "pve02", "lock: backup\n")
    world.vm(102, "pve03", "broken\n")
    for name in dead:
        world.kill(name)
    out = io.StringIO()
    present(build(world.guest_facts(), parse("@all")), as_json=True, out=out)  # type: ignore[operator]

    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    document = json.loads(out.getvalue())
    jsonschema.Draft202012Validator(schema).validate(document)
    assert len(document["guests"]) == (0 if len(dead) == 3 else 3)


def test_every_guest_selector_in_the_manual_can_be_parsed() -> None:
    page = (DOCS / "guests.md").read_text()
    selectors = re.findall(r"^pvefleet guest\.(?:list|migrate|switchover) (\S+)", page, re.MULTILINE)

    assert len(selectors) == 7
    for selector in selectors:
        assert parse(selector).text == selector
