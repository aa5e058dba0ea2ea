"""A recording reproduces the same report, contains no passwords, and is refused if it is incomplete."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from pvefleet.core.errors import OutcomeUnknown, TimedOut, UnreachableReason, UsageError
from pvefleet.core.node import Outcome
from pvefleet.facts import cluster as cluster_facts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.replay import recording
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.features.guests.listing import guest_list
from pvefleet.features.guests.selector import parse
from pvefleet.features.status.reports import status_report
from pvefleet.model.cluster import reconcile
from tests.support.in_memory.world import World


def save_recording(world: World, directory: Path) -> cluster_facts.RawFacts:
    raw_facts = world.poll(GUESTS)
    recording.save(raw_facts, directory)
    return raw_facts


def test_replayed_recording_gives_the_same_status_report_as_the_live_facts(tmp_path: Path) -> None:
    world = World(4)
    world.vm(100, "pve01", status="running")
    world.kill("pve02")
    world["pve03"].pmxcfs = "hung"
    world["pve04"].unreachable = UnreachableReason.HOST_KEY_CHANGED

    raw_facts = world.poll(GUESTS, RUNS)
    recording.save(raw_facts, tmp_path / "rec")
    loaded = recording.load(tmp_path / "rec", frozenset({GUESTS}))

    assert status_report(reconcile(loaded)) == status_report(reconcile(raw_facts))


def test_recording_preserves_the_type_message_and_hint_of_node_errors(tmp_path: Path) -> None:
    world = World(3)
    raw_facts = world.poll(GUESTS)
    errors = (TimedOut("pve01", "slow", seconds=3.0), OutcomeUnknown("pve02", "lost", hint="look"))
    outcomes = tuple(Outcome(e.node, None, e, 0.5) for e in errors) + raw_facts.outcomes[2:]
    from dataclasses import replace

    recording.save(replace(raw_facts, outcomes=outcomes), tmp_path / "rec")
    loaded = recording.load(tmp_path / "rec", frozenset())

    for before, after in zip(outcomes[:2], loaded.outcomes[:2], strict=True):
        assert type(after.error) is type(before.error)
        assert after.error is not None
        assert before.error is not None
        assert (after.error.message, after.error.hint) == (before.error.message, before.error.hint)


def test_recording_stores_the_cluster_fingerprint_and_also_loads_without_it(tmp_path: Path) -> None:
    world = World(3)
    world["pve02"].pmxcfs = "hung"
    save_recording(world, tmp_path / "rec")
    raw_facts = recording.load(tmp_path / "rec", frozenset({GUESTS}))
    frame_file = tmp_path / "rec" / "look.json"
    frame = json.loads(frame_file.read_text())

    assert frame.pop("fingerprint") == f"{world.key}:{world['pve01'].authority}"

    frame_file.write_text(json.dumps(frame))
    assert recording.load(tmp_path / "rec", frozenset({GUESTS})) == raw_facts


def test_recording_redacts_guest_passwords_and_gives_the_same_guest_list(tmp_path: Path) -> None:
    world = World(3)
    world.vm(100, "pve01", "cipassword: $5$salt$secret\nmemory: 64")
    world.vm(101, "pve02", "memory: 128\ncipassword: secret")
    world.vm(102, "pve03", "memory: 256\n")
    world["pve02"].overrides["guest-configs"] = (0, b"everything\n\x1f\x8bcipassword: secret", "")
    raw_facts = world.poll(GUEST_CONFIGS, GUESTS)

    recording.save(raw_facts, tmp_path / "rec")
    loaded = recording.load(tmp_path / "rec", frozenset({GUEST_CONFIGS}))

    facts = reconcile(loaded)
    assert guest_list(facts, parse("@all")) == guest_list(reconcile(raw_facts), parse("@all"))
    first = facts.nodes[0][GUEST_CONFIGS]
    assert first is not None
    assert first.files.or_none is not None
    confs = {file.vmid: file.conf for file in first.files.value.files}
    assert [conf.get("cipassword") for conf in confs.values() if conf] == ["<redacted-1>", "<redacted-2>", None]
    for kept in (tmp_path / "rec").rglob("guest-configs.out"):
        assert b"secret" not in kept.read_bytes()


def test_recording_is_not_saved_into_a_non_empty_directory(tmp_path: Path) -> None:
    (tmp_path / "note").touch()
    with pytest.raises(UsageError):
        save_recording(World(1), tmp_path)


@pytest.mark.parametrize("defect", ["missing", "text", "format", "key", "name"])
def test_recording_with_a_missing_or_invalid_look_json_is_refused(tmp_path: Path, defect: str) -> None:
    directory = tmp_path / "rec"
    save_recording(World(1), directory)
    frame = json.loads((directory / "look.json").read_text())
    if defect == "missing":
        (directory / "look.json").unlink()
    elif defect == "text":
        (directory / "look.json").write_text("{")
    else:
        if defect == "format":
            frame["format"] = 9
        elif defect == "key":
            del frame["nodes"][0]["via"]
        else:
            frame["nodes"][0]["name"] = "../../etc"
        (directory / "look.json").write_text(json.dumps(frame))

    with pytest.raises(UsageError):
        recording.load(directory, frozenset())
