"""From a command line to a join: whether there is a cluster at all, and by which key we log in."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.app.change import ProcedureWithFacts
from pvefleet.core.errors import Refused
from pvefleet.fleet.fleet import Fleet
from pvefleet.membership import membership_command as membership
from pvefleet.membership.create import CreateCluster
from pvefleet.membership.join import JoinCluster
from tests.support.fleets import fleet_of
from tests.support.world import World

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIours"


def join(fleet: Fleet) -> ProcedureWithFacts:
    return membership.join(fleet, to="", addresses=(), votes="1", transport="ssh", fingerprint="", redo_qdevice=False)


def test_a_cluster_that_nobody_could_be_asked_about_is_not_said_to_be_missing() -> None:
    world = World(2)
    world.newcomer("pve03")
    world.kill("pve01")
    world.kill("pve02")

    with pytest.raises(Refused, match="pve01, pve02 could not be read") as refused:
        join(fleet_of(world, "pve03"))

    assert "cluster.create" not in refused.value.hint


def test_where_everybody_says_that_there_is_none_it_is_to_be_begun() -> None:
    world = World(0)
    world.newcomer("pve01")
    world.newcomer("pve02")

    with pytest.raises(Refused, match="cluster lab does not exist yet") as refused:
        join(fleet_of(world, "pve02"))

    assert "fab -H pve02 cluster.create lab" in refused.value.hint


def login(fleet: Fleet) -> str:
    procedure = join(fleet).procedure
    assert isinstance(procedure, JoinCluster)
    return procedure.login


def test_the_cluster_gets_the_key_of_the_agent_that_the_node_accepts(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    world.newcomer("pve03")
    text = str(world.answer("pve03", "ssh-keys")[1])
    world["pve03"].overrides["ssh-keys"] = (0, f"{text}accepts {KEY} me@here\n", "")
    monkeypatch.setattr("pvefleet.fleet.ssh.identity.agent_keys", lambda: ("ssh-rsa AAAAother", KEY))

    assert login(fleet_of(world, "pve03")) == KEY

    monkeypatch.setattr("pvefleet.fleet.ssh.identity.agent_keys", lambda: ("ssh-rsa AAAAother",))
    assert login(fleet_of(world, "pve03")) == ""


def test_a_key_file_gives_its_public_half(tmp_path: Path) -> None:
    world = World(2)
    world.newcomer("pve03")
    fleet = fleet_of(world, "pve03")
    (tmp_path / "id.pub").write_text(f"{KEY} me@here\n")
    targets = tuple(replace(one, identity=tmp_path / "id") for one in fleet.targets)

    assert login(replace(fleet, targets=targets)) == f"{KEY} me@here"


def test_what_is_read_beforehand_is_all_that_the_procedures_read() -> None:
    new, world = World(0), World(2)
    new.newcomer("pve01")
    world.newcomer("pve03")

    created = membership.create(fleet_of(new, "pve01"), "lab", addresses=(), votes="1")

    assert created.poll.sections == CreateCluster.reads
    assert join(fleet_of(world, "pve03")).poll.sections == JoinCluster.reads
