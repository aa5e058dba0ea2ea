"""guest.list and snapshot.list at a terminal: true at every width, quick for thousands, safe from hostile names."""

from __future__ import annotations

import io
import json

import pytest

from pvefleet.guests.listing import guest_list
from pvefleet.guests.selector import parse
from pvefleet.snapshots.listing import snapshot_list
from tests.support.guest_world import GuestWorld
from tests.support.operations import count_operations
from tests.support.presented import fitting, present

NOW = 1_795_231_264


def text(report: object, monkeypatch: pytest.MonkeyPatch, width: int = 80) -> str:
    monkeypatch.setenv("COLUMNS", str(width))
    out = io.StringIO()
    present(report, as_json=False, out=out)
    return out.getvalue()


def snapshot(name: str, age: int, parent: str = "", more: str = "", description: str = "") -> str:
    head = f"\n[{name}]\n" + (f"#{description}\n" if description else "")
    return f"{head}cores: 1\n{more}" + (f"parent: {parent}\n" if parent else "") + f"snaptime: {NOW - age}\n"


def sample() -> GuestWorld:
    world = GuestWorld(3)
    world.vm(
        100,
        "pve01",
        "memory: 2048\ncores: 2\ntags: prod;web\nparent: tuned\n"
        + snapshot("base", 90000, description="before everything")
        + snapshot("patched", 80000, "base")
        + snapshot("tuned", 70000, "patched", "vmstate: local:100/x\n", "d%C3%A9j%C3%A0 vu")
        + snapshot("other", 60000, "base")
        + snapshot("other2", 50000, "other"),
        status="running",
        name="web01",
    )
    world.ct(101, "pve02", "memory: 512\nlock: backup\n" + snapshot("autodaily261101000000", 40), name="dns")
    world.vm(102, "pve03", "template: 1\nmemory: 1536\n", name="")
    world.user_cfg = "pool:prod::100::\n"
    world.ha_cfg = "vm: 100\n\n"
    return world


def test_the_guests_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample()
    world.kill("pve02")

    printed = text(guest_list(world.listing(), parse("@all")), monkeypatch)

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


def test_the_snapshots_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample()
    world.task("pve02", "vzdump", 101)

    assert text(snapshot_list(world.listing(), parse("@all")), monkeypatch) == (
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


def test_a_half_made_snapshot_is_marked_where_it_stands(monkeypatch: pytest.MonkeyPatch) -> None:
    world = GuestWorld(1)
    world.vm(100, "pve01", "parent: a\n" + snapshot("a", 60, more="snapstate: delete\n"))
    assert "  a                     1m  partly deleted\n" in text(
        snapshot_list(world.listing(), parse("@all")), monkeypatch
    )

    world.task("pve01", "qmdelsnapshot", 100)
    assert "  a                     1m  being deleted\n" in text(
        snapshot_list(world.listing(), parse("@all")), monkeypatch
    )


@pytest.mark.parametrize("width", [20, 40, 60, 80, 120, 200])
@pytest.mark.parametrize("build", [guest_list, snapshot_list])
def test_no_line_is_wider_than_the_terminal(build: object, width: int, monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample()
    world.vm(103, "pve03", "tags: " + ";".join(f"tag{n}" for n in range(40)) + snapshot("x" * 40, 1), name="n" * 63)
    world.ct(104, "pve03", snapshot("s", 1, description="長い説明" * 30), name="c")
    lines = fitting(text(build(world.listing(), parse("@all")), monkeypatch, width))  # type: ignore[operator]

    wrapped = [line for line in lines if not line.lstrip().startswith("fab ")]  # Commands stay whole, for pasting.
    assert max(len(line) + sum(ord(sign) > 0x2E80 for sign in line) for line in wrapped) <= width
    assert not [line for line in lines if line != line.rstrip()]


def test_names_and_locks_outlast_tags_where_there_is_little_room(monkeypatch: pytest.MonkeyPatch) -> None:
    world = GuestWorld(1)
    world.vm(100, "pve01", "tags: some;long;tags;of;this;guest\nlock: snapshot-delete\n", name="mail-relay")

    def first(width: int) -> str:
        lines = text(guest_list(world.listing(), parse("@all")), monkeypatch, width).splitlines()
        return next(line for line in lines if line.startswith(" 100  "))

    assert first(80).endswith("mail-relay  pve01  stopped    512M    1  lock snapshot-delete")
    assert first(92).endswith("lock snapshot-delete  some long tags o…")


def test_what_a_guests_owner_writes_moves_no_cursor(monkeypatch: pytest.MonkeyPatch) -> None:
    world = GuestWorld(1)
    world.vm(100, "pve01", "tags: a\x1b[2Jb\n" + snapshot("s", 60, description="x%1B[31m\x07%0D%0Ay"), name="n\x9bm")
    for build in (guest_list, snapshot_list):
        printed = text(build(world.listing(), parse("@all")), monkeypatch)
        assert printed.replace("\n", "").isprintable()


def test_one_nodes_view_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    world = sample()
    del world.shared.confs[("pve02", "lxc", 101)]

    printed = text(guest_list(world.listing(here="pve01"), parse("@all")), monkeypatch)

    assert "1 of 3 nodes read" in printed
    assert "No problems found from pve01; the other nodes were not checked." in printed


def test_json_has_null_for_what_was_not_seen() -> None:
    world = sample()
    world.vm(103, "pve03", "broken\n", name="")
    for build, key in ((guest_list, "memory_mib"), (snapshot_list, "snapshots")):
        out = io.StringIO()
        present(build(world.listing(), parse("103")), as_json=True, out=out)  # type: ignore[operator]
        assert json.loads(out.getvalue())["guests"][0][key] is None


@pytest.mark.slow
def test_printing_grows_linearly_with_the_guests(monkeypatch: pytest.MonkeyPatch) -> None:
    def operations(guests: int) -> int:
        world = GuestWorld(3)
        for vmid in range(100, 100 + guests):
            world.vm(vmid, "pve01", "parent: b\n" + snapshot("a", 99, description="one") + snapshot("b", 9, "a"))
        facts = world.listing()

        def show() -> None:
            assert text(snapshot_list(facts, parse("@all")), monkeypatch).count("\n  a ") == guests
            assert len(text(guest_list(facts, parse("@all")), monkeypatch).splitlines()) > guests

        return count_operations(show)

    assert operations(1000) <= 12 * operations(100)
