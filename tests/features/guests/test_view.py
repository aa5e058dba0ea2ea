"""Tests for the terminal output of guest.list and snapshot.list: widths, scaling and control characters."""

from __future__ import annotations

import io
import json

import pytest

from pvefleet.facts.guests.configs import SNAPSHOT_DESCRIPTIONS
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.snapshots.listing import snapshot_list
from tests.support.in_memory.world import World
from tests.support.operation_count import count_operations
from tests.support.report_output import lines_that_must_fit, present

NOW = 1_795_231_264


def render(report: object, monkeypatch: pytest.MonkeyPatch, width: int = 80) -> str:
    monkeypatch.setenv("COLUMNS", str(width))
    out = io.StringIO()
    present(report, as_json=False, out=out)
    return out.getvalue()


def snapshot_section(name: str, age: int, parent: str = "", more: str = "", description: str = "") -> str:
    head = f"\n[{name}]\n" + (f"#{description}\n" if description else "")
    return f"{head}cores: 1\n{more}" + (f"parent: {parent}\n" if parent else "") + f"snaptime: {NOW - age}\n"


def sample_world() -> World:
    world = World(3)
    world.vm(
        100,
        "pve01",
        "memory: 2048\ncores: 2\ntags: prod;web\nparent: tuned\n"
        + snapshot_section("base", 90000, description="before everything")
        + snapshot_section("patched", 80000, "base")
        + snapshot_section("tuned", 70000, "patched", "vmstate: local:100/x\n", "d%C3%A9j%C3%A0 vu")
        + snapshot_section("other", 60000, "base")
        + snapshot_section("other2", 50000, "other"),
        status="running",
        name="web01",
    )
    world.ct(101, "pve02", "memory: 512\nlock: backup\n" + snapshot_section("autodaily261101000000", 40), name="dns")
    world.vm(102, "pve03", "template: 1\nmemory: 1536\n", name="")
    world.user_cfg = "pool:prod::100::\n"
    world.ha.resources = "vm: 100\n\n"
    return world


def test_guest_list_prints_the_expected_table_and_findings_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample_world()
    world.kill("pve02")

    printed = render(guest_list(world.guest_facts(), parse("@all")), monkeypatch)

    assert printed.startswith(
        """\
CRITICAL  lab: pve02 appears to be down, and 1 more

VMID  TYPE  NAME   NODE   STATE    MEMORY  CPU  SNAPS  NOTES        TAGS
 100  qemu  web01  pve01  running      2G    2      5  HA           prod web
 101  lxc   dns    pve02  ?          512M  all      1  lock backup  -
 102  qemu  -      pve03  stopped    1.5G    1      -  template     -
3 of 3 guests: 1 running, 1 stopped, 1 unknown; 2 of 3 nodes read, 2026-11-21
03:21:04 UTC

hidden columns: POOL; --wide shows all

1 critical finding, 1 warning
CRITICAL  pve02 appears to be down: unreachable over SSH and offline in corosync
          [NOD-E-0001]
"""
    )
    assert "WARNING   guest 101 is locked (backup), but pve02 is down  [GST-W-0004]\n" in printed


def test_snapshot_list_prints_the_expected_tree_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample_world()
    world.task("pve02", "vzdump", 101)

    assert render(snapshot_list(world.guest_facts(SNAPSHOT_DESCRIPTIONS), parse("@all")), monkeypatch) == (
        """\
OK  lab: 3 of 3 nodes, no problems found with snapshots

SNAPSHOT                        AGE  NOTES        DESCRIPTION
VM 100 web01 on pve01
  base                        1d 1h               before everything
  |- patched                22h 13m
  |  tuned                  19h 26m  RAM          déjà vu
  |  current                                      you are here
  `- other                  16h 40m
     other2                 13h 53m
CT 101 dns on pve02                  lock backup
  |- autodaily261101000000      40s  automatic
  `- current                                      you are here

6 snapshots (1 with RAM) on 2 of 3 guests; 3 of 3 nodes read, 2026-11-21
03:21:04 UTC

No problems found.
"""
    )


def test_snapshot_list_marks_a_snapshot_as_partly_deleted_or_being_deleted(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(1)
    world.vm(100, "pve01", "parent: a\n" + snapshot_section("a", 60, more="snapstate: delete\n"))
    assert "  a                     1m  partly deleted\n" in render(
        snapshot_list(world.guest_facts(), parse("@all")), monkeypatch
    )

    world.task("pve01", "qmdelsnapshot", 100)
    assert "  a                     1m  being deleted\n" in render(
        snapshot_list(world.guest_facts(), parse("@all")), monkeypatch
    )


@pytest.mark.parametrize("width", [20, 40, 60, 80, 120, 200])
@pytest.mark.parametrize("build", [guest_list, snapshot_list])
def test_guest_and_snapshot_lists_have_no_line_wider_than_the_terminal(
    build: object, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = sample_world()
    world.vm(
        103, "pve03", "tags: " + ";".join(f"tag{n}" for n in range(40)) + snapshot_section("x" * 40, 1), name="n" * 63
    )
    world.ct(104, "pve03", snapshot_section("s", 1, description="長い説明" * 30), name="c")
    lines = lines_that_must_fit(render(build(world.guest_facts(), parse("@all")), monkeypatch, width))  # type: ignore[operator]

    # Commands are not wrapped, so they can be pasted.
    wrapped = [line for line in lines if not line.lstrip().startswith("fab ")]
    assert max(len(line) + sum(ord(char) > 0x2E80 for char in line) for line in wrapped) <= width
    assert not [line for line in lines if line != line.rstrip()]


def test_guest_list_drops_tags_before_names_and_locks_on_a_narrow_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(1)
    world.vm(100, "pve01", "tags: some;long;tags;of;this;guest\nlock: snapshot-delete\n", name="mail-relay")

    def first_row(width: int) -> str:
        lines = render(guest_list(world.guest_facts(), parse("@all")), monkeypatch, width).splitlines()
        return next(line for line in lines if line.startswith(" 100  "))

    assert first_row(80).endswith("mail-relay  pve01  stopped    512M    1  lock snapshot-delete")
    assert first_row(92).endswith("lock snapshot-delete  some long tags o…")


def test_control_characters_in_guest_names_tags_and_descriptions_are_not_printed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = World(1)
    world.vm(
        100, "pve01", "tags: a\x1b[2Jb\n" + snapshot_section("s", 60, description="x%1B[31m\x07%0D%0Ay"), name="n\x9bm"
    )
    for build in (guest_list, snapshot_list):
        printed = render(build(world.guest_facts(), parse("@all")), monkeypatch)
        assert printed.replace("\n", "").isprintable()


def test_guest_list_from_a_single_node_states_that_the_other_nodes_were_not_checked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world = sample_world()
    del world.shared.confs[("pve02", "lxc", 101)]

    printed = render(guest_list(world.guest_facts(here="pve01"), parse("@all")), monkeypatch)

    assert "1 of 3 nodes read" in printed
    assert "No problems found from pve01; the other nodes were not checked." in printed


def test_guest_and_snapshot_list_json_has_null_for_values_that_could_not_be_read() -> None:
    world = sample_world()
    world.vm(103, "pve03", "broken\n", name="")
    for build, key in ((guest_list, "memory_mib"), (snapshot_list, "snapshots")):
        out = io.StringIO()
        present(build(world.guest_facts(), parse("103")), as_json=True, out=out)  # type: ignore[operator]
        assert json.loads(out.getvalue())["guests"][0][key] is None


@pytest.mark.slow
def test_the_cost_of_printing_guest_and_snapshot_lists_grows_linearly_with_the_guests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def operations(guests: int) -> int:
        world = World(3)
        for vmid in range(100, 100 + guests):
            world.vm(
                vmid,
                "pve01",
                "parent: b\n" + snapshot_section("a", 99, description="one") + snapshot_section("b", 9, "a"),
            )
        facts = world.guest_facts()

        def show() -> None:
            assert render(snapshot_list(facts, parse("@all")), monkeypatch).count("\n  a ") == guests
            assert len(render(guest_list(facts, parse("@all")), monkeypatch).splitlines()) > guests

        return count_operations(show)

    assert operations(1000) <= 12 * operations(100)
