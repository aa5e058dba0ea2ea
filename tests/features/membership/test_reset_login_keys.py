"""``cluster.reset`` finds the keys that must stay authorized on the node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import fix_text
from pvefleet.features.membership.membership_command import reset
from pvefleet.features.membership.reset import ResetPremise
from pvefleet.transport.local import LocalNode
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.outcomes import advice_after_success


@pytest.fixture
def fleet(tmp_path: Path) -> Fleet:
    (tmp_path / "id.pub").write_text("ssh-rsa LOGIN root@pve01\n")
    fleet = fleet_of(World(3), "pve03")
    return replace(fleet, targets=(replace(fleet.targets[0], identity=tmp_path / "id"),))


@pytest.mark.parametrize("origin_node", ["", "pve01"])
def test_reset_over_ssh_keeps_the_login_key(fleet: Fleet, origin_node: str) -> None:
    assert reset(replace(fleet, origin_node=origin_node)).login_keys == ("LOGIN",)


def test_reset_on_the_node_itself_needs_no_key(fleet: Fleet) -> None:
    assert reset(replace(fleet, nodes=(LocalNode("pve03"),))).login_keys == ()


def test_reset_with_an_unreadable_key_says_that_the_members_keys_stay(fleet: Fleet, tmp_path: Path) -> None:
    (tmp_path / "id.pub").unlink()

    procedure = reset(fleet)

    assert procedure.login_keys is None
    advice = advice_after_success(procedure, ResetPremise((), None))
    assert "pve03 still accepts the root SSH keys of the cluster members" in fix_text(advice)
