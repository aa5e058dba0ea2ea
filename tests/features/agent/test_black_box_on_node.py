"""How a node stores a recording in its black box, and when the agent's timer makes a new recording."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

import pytest

from pvefleet.facts.agent.black_box import FOLDER
from pvefleet.features.agent import black_box_on_node
from pvefleet.features.agent.black_box_on_node import MAX_BYTES, keep
from pvefleet.features.agent.installation import IF_DUE, PROGRAM
from tests.support.waiting import HANG_TIMEOUT_SECONDS


@pytest.fixture
def box(tmp_path: Path) -> Path:
    (tmp_path / "version").write_text("1\n")
    return tmp_path


def make_payload(recording: bytes, *healthy_nodes: str, is_healthy: bool = False) -> bytes:
    metadata = {
        "sha256": hashlib.sha256(recording).hexdigest(),
        "last_seen": dict.fromkeys(healthy_nodes, recording[:3].decode()),
        "files": {},
        "is_healthy": is_healthy,
    }
    return json.dumps(metadata).encode() + b"\n" + recording


def stored_files(box: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes()[:4] for path in box.rglob("*.*")}


def test_black_box_keeps_the_last_healthy_recording_beside_the_latest(box: Path) -> None:
    keep(box, make_payload(b"old", is_healthy=True))
    keep(box, make_payload(b"good", is_healthy=True))
    keep(box, make_payload(b"bad"))

    assert stored_files(box) == {"last-healthy.zip": b"good", "blackbox.zip": b"bad"}


def test_black_box_deletes_the_healthy_recording_if_the_latest_does_not_fit_beside_it(box: Path) -> None:
    large = bytes(MAX_BYTES * 2 // 5)
    keep(box, make_payload(b"good" + large, is_healthy=True))
    keep(box, make_payload(b"bad1" + large))
    keep(box, make_payload(b"bad2" + large))

    assert stored_files(box) == {"blackbox.zip": b"bad2"}


def test_black_box_keeps_the_last_recording_of_a_node_that_newer_recordings_lack(box: Path) -> None:
    keep(box, make_payload(b"one", "a", "b"))
    keep(box, make_payload(b"two", "a"))
    keep(box, make_payload(b"new", "a"))

    assert stored_files(box) == {
        "blackbox.zip": b"new",
        "a.zip": b"new",
        "a.json": b"new",
        "b.zip": b"one",
        "b.json": b"one",
    }


@pytest.mark.slow
def test_black_box_deletes_the_oldest_recordings_to_stay_within_its_size_limit(box: Path) -> None:
    for index, name in enumerate("abcde"):
        keep(box, make_payload(name.encode() * 6_000_000, name))
        os.utime(box / "blackbox.zip", (index, index))
        assert sum({stat.st_ino: stat.st_size for stat in map(Path.stat, box.rglob("*"))}.values()) <= MAX_BYTES

    assert sorted(path.stem for path in box.glob("last-seen/*.zip")) == ["c", "d", "e"]
    assert len(list(box.glob("last-seen/*.json"))) == 5


@pytest.mark.parametrize(("size", "lost", "why"), [(10, 1, "checksum mismatch"), (11_000_000, 0, "is 11 MB")])
def test_black_box_rejects_a_corrupt_or_oversized_recording_and_keeps_the_previous_one(
    box: Path, size: int, lost: int, why: str
) -> None:
    keep(box, make_payload(b"one", "a"))
    sent = make_payload(b"x" * size, "a")

    with pytest.raises(ValueError, match=why):
        keep(box, sent[: len(sent) - lost])

    assert set(stored_files(box).values()) == {b"one"}


def test_black_box_files_are_replaced_atomically_despite_a_leftover_temporary_file(box: Path) -> None:
    keep(box, make_payload(b"one", "a", "b"))
    names, states = stored_files(box).keys(), []
    # A power cut between creating the hard link and renaming it leaves this file behind.
    (box / "half").hardlink_to(box / "blackbox.zip")

    def trace(frame, _event, _argument):
        if frame.f_code.co_filename != black_box_on_node.__file__:
            return None
        states.append(stored_files(box))
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        keep(box, make_payload(b"two", "a"))
    finally:
        sys.settrace(before)

    assert len(states) > 30
    assert all(state.keys() == names and set(state.values()) <= {b"one", b"two"} for state in states)
    assert (stored_files(box)["a.zip"], stored_files(box)["b.zip"]) == (b"two", b"one")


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
def test_agent_timer_runs_node_record_after_five_minutes_or_a_membership_change_staggered_by_node(
    box: Path, turn: int, written: int | None, formed: int, due: bool
) -> None:
    """The times are ages in seconds. In the last case, the clock was set back."""
    (box / "turn").write_text(f"{turn}\n")
    (box / "first-run").write_text("0 " + Path("/proc/sys/kernel/random/boot_id").read_text())
    os.utime(box / "first-run", (0, 0))
    for name, ago in (("begun", written), ("ringid_1", formed)):
        if ago is not None:
            (box / name).touch()
            os.utime(box / name, (time.time() - ago,) * 2)
    text = IF_DUE.replace(PROGRAM, "touch")
    for directory in (FOLDER, "/var/lib/corosync", "/etc"):
        text = text.replace(directory, str(box))

    subprocess.run(["/bin/sh", "-c", text], check=True, timeout=HANG_TIMEOUT_SECONDS)

    assert (box / "node.record").exists() is due
