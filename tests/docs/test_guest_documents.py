"""What guest.list and snapshot.list print with --json fits the committed schema, whatever is wrong."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path

import jsonschema
import pytest

from pvefleet.guests.listing import guest_list
from pvefleet.guests.selector import parse
from pvefleet.snapshots.listing import snapshot_list
from tests.support.guest_world import GuestWorld
from tests.support.presented import present

DOCS = Path(__file__).resolve().parents[2] / "docs"


@pytest.mark.parametrize(("command", "build"), [("guest.list", guest_list), ("snapshot.list", snapshot_list)])
@pytest.mark.parametrize("dead", [(), ("pve02",), ("pve01", "pve02", "pve03")])
def test_documents_fit_their_schema(command: str, build: object, dead: tuple[str, ...]) -> None:
    world = GuestWorld(3)
    world.vm(100, "pve01", "tags: a\nparent: s1\n\n[s1]\n#why\nsnaptime: 5\n\n[s2]\nparent: s1\nsnapstate: prepare\n")
    world.ct(101, "pve02", "lock: backup\n")
    world.vm(102, "pve03", "broken\n")
    for name in dead:
        world.kill(name)
    out = io.StringIO()
    present(build(world.listing(), parse("@all")), as_json=True, out=out)  # type: ignore[operator]

    schema = json.loads((DOCS / "schemas" / f"{command}.json").read_text())
    document = json.loads(out.getvalue())
    jsonschema.Draft202012Validator(schema).validate(document)
    assert len(document["guests"]) == (0 if len(dead) == 3 else 3)


def test_every_selector_that_the_page_shows_is_well_formed() -> None:
    page = (DOCS / "guests.md").read_text()
    shown = re.findall(r"^pvefleet guest\.(?:list|migrate|switchover) (\S+)", page, re.MULTILINE)

    assert len(shown) == 5
    for selector in shown:
        assert parse(selector).text == selector
