"""What a node does with a look that it is handed, and when its timer takes one itself."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from pvefleet.agent import black_box_on_node
from pvefleet.agent.black_box_on_node import MAX_BYTES, keep
from pvefleet.agent.installation import IF_DUE, PROGRAM
from pvefleet.facts.black_box import FOLDER
from tests.support.waiting import HANGS


@pytest.fixture
def box(tmp_path: Path) -> Path:
    (tmp_path / "version").write_text("1\n")
    return tmp_path


def parcel(look: bytes, *well: str) -> bytes:
    about = {
        "sha256": hashlib.sha256(look).hexdigest(),
        "last_seen": dict.fromkeys(well, look[:3].decode()),
        "files": {},
    }
    return json.dumps(about).encode() + b"\n" + look


def kept(box: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes()[:4] for path in box.rglob("*.*")}


def test_the_last_word_of_a_node_outlives_the_looks_without_it(box: Path) -> None:
    keep(box, parcel(b"one", "a", "b"))
    keep(box, parcel(b"two", "a"))
    keep(box, parcel(b"new", "a"))

    assert kept(box) == {"blackbox.zip": b"new", "a.zip": b"new", "a.json": b"new", "b.zip": b"one", "b.json": b"one"}


def test_it_stays_within_its_bound_and_lets_go_of_the_oldest(box: Path) -> None:
    for at, name in enumerate("abcde"):
        keep(box, parcel(name.encode() * 6_000_000, name))
        os.utime(box / "blackbox.zip", (at, at))
        assert sum({one.st_ino: one.st_size for one in map(Path.stat, box.rglob("*"))}.values()) <= MAX_BYTES

    assert sorted(path.stem for path in box.glob("last-seen/*.zip")) == ["c", "d", "e"]
    assert len(list(box.glob("last-seen/*.json"))) == 5


@pytest.mark.parametrize(("size", "lost", "why"), [(10, 1, "checksum mismatch"), (11_000_000, 0, "is 11 MB")])
def test_what_it_cannot_take_leaves_the_one_before(box: Path, size: int, lost: int, why: str) -> None:
    keep(box, parcel(b"one", "a"))
    sent = parcel(b"x" * size, "a")

    with pytest.raises(ValueError, match=why):
        keep(box, sent[: len(sent) - lost])

    assert set(kept(box).values()) == {b"one"}


def test_at_every_line_each_file_is_a_whole_one_and_half_a_file_is_no_obstacle(box: Path) -> None:
    keep(box, parcel(b"one", "a", "b"))
    names, moments = kept(box).keys(), []
    # As a power cut leaves it between a link and its renaming.
    (box / "half").hardlink_to(box / "blackbox.zip")

    def look(frame, _event, _argument):
        if frame.f_code.co_filename != black_box_on_node.__file__:
            return None
        moments.append(kept(box))
        return look

    before = sys.gettrace()
    sys.settrace(look)
    try:
        keep(box, parcel(b"two", "a"))
    finally:
        sys.settrace(before)

    assert len(moments) > 30
    assert all(one.keys() == names and set(one.values()) <= {b"one", b"two"} for one in moments)
    assert (kept(box)["a.zip"], kept(box)["b.zip"]) == (b"two", b"one")


@pytest.mark.parametrize(
    ("turn", "written", "formed", "due"),
    [
        (0, None, 900, True),
        (0, 200, 900, False),
        (0, 290, 900, True),
        (1, 290, 900, False),
        (1, 320, 900, True),
        (0, 100, 1, True),
        (1, 100, 1, False),
        (1, 100, 35, True),
        (0, -3600, 900, True),
    ],
)
@pytest.mark.clocked
def test_it_is_due_after_five_minutes_or_a_new_membership_each_in_its_turn(
    box: Path, turn: int, written: int | None, formed: int, due: bool
) -> None:
    """The times are seconds ago; the last row has a clock that was set back."""
    (box / "turn").write_text(f"{turn}\n")
    for name, ago in (("begun", written), ("ringid_1", formed)):
        if ago is not None:
            (box / name).touch()
            os.utime(box / name, (time.time() - ago,) * 2)
    text = IF_DUE.replace(PROGRAM, "touch")
    for place in (FOLDER, "/var/lib/corosync", "/etc"):
        text = text.replace(place, str(box))

    subprocess.run(["/bin/sh", "-c", text], check=True, timeout=HANGS)

    assert (box / "node.record").exists() is due
