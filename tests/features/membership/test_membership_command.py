"""Test how the join and create commands build their procedures: cluster detection, login key and polled facts."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ProcedureWithFacts
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused
from pvefleet.engine.planning import plan_reads
from pvefleet.features.membership import membership_command as membership
from pvefleet.features.membership.create import CreateCluster
from pvefleet.features.membership.join import JoinCluster
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIours"


def join(fleet: Fleet) -> ProcedureWithFacts:
    return membership.join(fleet, to="", addresses=(), votes="1", transport="ssh", fingerprint="", redo_qdevice=False)


def test_join_does_not_suggest_cluster_create_when_the_members_are_unreachable() -> None:
    world = World(2)
    world.add_standalone_node("pve03")
    world.kill("pve01")
    world.kill("pve02")

    with pytest.raises(Refused, match="pve01, pve02 could not be read") as refused:
        join(fleet_of(world, "pve03"))

    assert "cluster.create" not in refused.value.hint


def test_join_suggests_cluster_create_when_all_nodes_are_standalone() -> None:
    world = World(0)
    world.add_standalone_node("pve01")
    world.add_standalone_node("pve02")

    with pytest.raises(Refused, match="cluster lab does not exist yet") as refused:
        join(fleet_of(world, "pve02"))

    assert "fab -H pve01 cluster.create lab" in refused.value.hint


def login(fleet: Fleet) -> str:
    procedure = join(fleet).procedure
    assert isinstance(procedure, JoinCluster)
    return procedure.login


def test_join_authorizes_the_ssh_agent_key_that_the_joining_node_accepts(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    world.add_standalone_node("pve03")
    text = str(world.answer("pve03", "ssh-keys")[1])
    world["pve03"].overrides["ssh-keys"] = (0, f"{text}accepts {KEY} me@here\n", "")
    monkeypatch.setattr("pvefleet.transport.ssh.identity.agent_keys", lambda: ("ssh-rsa AAAAother", KEY))

    assert login(fleet_of(world, "pve03")) == KEY

    monkeypatch.setattr("pvefleet.transport.ssh.identity.agent_keys", lambda: ("ssh-rsa AAAAother",))
    assert login(fleet_of(world, "pve03")) == ""


def test_join_authorizes_the_public_key_of_the_configured_identity_file(tmp_path: Path) -> None:
    world = World(2)
    world.add_standalone_node("pve03")
    fleet = fleet_of(world, "pve03")
    (tmp_path / "id.pub").write_text(f"{KEY} me@here\n")
    targets = tuple(replace(target, identity=tmp_path / "id") for target in fleet.targets)

    assert login(replace(fleet, targets=targets)) == f"{KEY} me@here"


def test_create_and_join_commands_poll_exactly_the_sections_their_procedures_read() -> None:
    new, world = World(0), World(2)
    new.add_standalone_node("pve01")
    world.add_standalone_node("pve03")

    created = membership.create(fleet_of(new, "pve01"), "lab", addresses=(), votes="1")

    assert created.poll.sections == plan_reads(CreateCluster)
    assert join(fleet_of(world, "pve03")).poll.sections == plan_reads(JoinCluster)
