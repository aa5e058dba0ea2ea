"""The excerpts of options and premises match the current procedures and the journals of every release."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import NotUnderstood
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FORMAT, Header, read_header
from pvefleet.engine.journal_copies import KnownRun
from pvefleet.engine.run_effects import RunEffect, effect_of
from pvefleet.features.cluster_power.cluster_command import last_shutdown
from pvefleet.features.maintenance.command import undrain_from_journals
from tests.gates.scenarios import SCENARIOS
from tests.released.journals import RUN, InterruptedRun

RELEASED = Path(__file__).parents[1] / "fixtures/released"
EFFECTS = {
    "cluster.expected": RunEffect(presumed_down=("pve02", "pve03"), forces_quorum=True),
    "cluster.join": RunEffect(joined_or_reset=("pve03",)),
    "cluster.remove": RunEffect(presumed_down=("pve04",)),
    "cluster.reset": RunEffect(joined_or_reset=("pve03",)),
    "guest.failover": RunEffect(presumed_down=("pve02",), moved_guests=(101, 100)),
}


def current_run(name: str, directory: Path) -> KnownRun:
    planned = SCENARIOS[name].plan(SCENARIOS[name].make_stage(directory))
    options, premise = json.dumps(encode(planned.procedure)), json.dumps(encode(planned.premise))
    return KnownRun(Header(FORMAT, RUN, name, "lab", options, premise, (), "me@here", ""), ())


def runs_of_all_versions(name: str, directory: Path) -> list[KnownRun]:
    headers = [read_header(InterruptedRun.read(path).header) for path in RELEASED.glob(f"*/runs/{name}.json")]
    assert headers
    return [current_run(name, directory), *(KnownRun(header, ()) for header in headers)]


@pytest.mark.parametrize("name", EFFECTS)
def test_a_run_has_the_same_effect_in_the_journals_of_all_versions(name: str, tmp_path: Path) -> None:
    assert {effect_of(run) for run in runs_of_all_versions(name, tmp_path)} == {EFFECTS[name]}


@pytest.mark.parametrize("name", ["node.drain", "node.reboot", "node.shutdown"])
def test_undrain_finds_the_moved_guests_in_the_journals_of_all_versions(name: str, tmp_path: Path) -> None:
    for run in runs_of_all_versions(name, tmp_path):
        assert undrain_from_journals([run], "pve02").away
        assert not undrain_from_journals([run], "pve03").away


def test_undrain_fails_if_the_options_of_a_drain_cannot_be_decoded(tmp_path: Path) -> None:
    header = replace(current_run("node.drain", tmp_path).header, options="{}")

    with pytest.raises(NotUnderstood, match=RUN):
        undrain_from_journals([KnownRun(header, ())], "pve02")


def test_cluster_start_reads_the_host_names_of_an_emergency_shutdown(tmp_path: Path) -> None:
    _, premise = last_shutdown([current_run("cluster.shutdown --emergency", tmp_path)])

    assert premise.hostnames == {name: name for name in ("pve01", "pve02", "pve03")}
