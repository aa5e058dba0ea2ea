"""What ``node.restore`` does before the run: pinging the old addresses, and pinning the old host keys."""

from __future__ import annotations

import base64
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused, TimedOut
from pvefleet.features.access.trust.command import additional_keys
from pvefleet.features.recovery.node_restore import command
from tests.support.fleets import fleet_of
from tests.support.node_restore_stage import NODE, RebuildWorld, host_files, make_backup, make_node_restore
from tests.support.plans import facts_for


def public_key(byte: bytes) -> str:
    return "ssh-ed25519 " + base64.b64encode(b"\0\0\0\x0bssh-ed25519\0\0\0\x20" + byte * 32).decode()


def test_old_ssh_host_key_stays_in_known_hosts_after_a_node_restore(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text(f"pve02 {public_key(b'n')}\n")

    with additional_keys(file, "pve02", [public_key(b"o")]) as is_added:
        assert is_added

    assert file.read_text() == f"pve02 {public_key(b'n')}\npve02 {public_key(b'o')}\n"


def test_declined_node_restore_removes_only_the_host_key_that_it_added_to_known_hosts(tmp_path: Path) -> None:
    file, other = tmp_path / "known_hosts", f"pve03 {public_key(b'x')}\n"
    file.write_text(f"pve02 {public_key(b'n')}\n")

    def decline() -> None:
        with additional_keys(file, "pve02", [public_key(b"n"), public_key(b"o")]):
            file.write_text(file.read_text() + other)
            raise Refused("canceled at the prompt")

    with pytest.raises(Refused):
        decline()

    assert file.read_text() == f"pve02 {public_key(b'n')}\n{other}"


@dataclass
class SlowNode:
    name: str
    via: str = ""

    def run(self, *_: object, **__: object) -> None:
        raise TimedOut(self.name, "timed out", seconds=15)


def test_node_restore_is_refused_if_no_node_can_ping_the_old_addresses() -> None:
    world = RebuildWorld()
    old = host_files({"etc/hosts": f"10.99.0.2 {NODE}\n"})
    procedure = make_node_restore(make_backup(world, hosts={NODE: old}))
    world.reinstall(NODE)
    situation = procedure.situation(facts_for(procedure, world))
    fleet = replace(fleet_of(world), nodes=tuple(SlowNode(name) for name in world.nodes))

    with pytest.raises(Refused, match="no node could ping them"):
        command._ping_old_addresses(fleet, situation)
