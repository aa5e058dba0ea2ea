"""Tests for cluster.discover against real sshd, starting from only an SSH login, with and without quorum."""

from __future__ import annotations

import os
import tomllib

import pytest

from lab.client import Lab
from tests.support.scenarios.lab_discover import NODES, OperatorWithoutInventory, operator_without_inventory

__all__ = ["operator_without_inventory"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


def test_discover_writes_a_working_hosts_toml_from_one_ssh_login(
    operator_without_inventory: OperatorWithoutInventory,
) -> None:
    planned = operator_without_inventory.discover("pve01", "--yes", "--plan")
    assert (planned["exit"], planned["state"], operator_without_inventory.hosts.exists()) == (0, "would", False)

    found = operator_without_inventory.discover("pve01", "--yes")

    assert (found["exit"], found["state"], found["cluster"]) == (0, "written", "lab")
    assert tuple(tomllib.loads(operator_without_inventory.hosts.read_text())["clusters"]["lab"]["nodes"]) == NODES
    assert operator_without_inventory.status().exit == 0
    before = operator_without_inventory.hosts.read_bytes()
    assert operator_without_inventory.discover("pve02")["state"] == "same", "nothing is asked where nothing changes"
    assert operator_without_inventory.hosts.read_bytes() == before


def test_discover_lists_dead_members_when_the_cluster_has_no_quorum(
    operator_without_inventory: OperatorWithoutInventory, lab: Lab
) -> None:
    lab.kill("pve02")
    lab.kill("pve03")

    found = operator_without_inventory.discover("pve01", "--yes")

    assert (found["exit"], found["state"]) == (5, "written")
    assert tuple(tomllib.loads(operator_without_inventory.hosts.read_text())["clusters"]["lab"]["nodes"]) == NODES
    lab.restore()
    assert operator_without_inventory.until().exit == 0, (
        "the dead ones are found at the addresses that were written down"
    )


def test_discover_without_a_terminal_refuses_an_untrusted_host_key(
    operator_without_inventory: OperatorWithoutInventory,
) -> None:
    result = operator_without_inventory.fab(
        "cluster.discover", "pve01", PATH=f"{operator_without_inventory.hosts.parents[1]}/bin:{os.environ['PATH']}"
    )

    assert result.exit == 3
    assert "is not trusted" in result.err
    assert not operator_without_inventory.hosts.parent.exists()
