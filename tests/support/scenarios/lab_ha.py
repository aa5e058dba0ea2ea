"""Setup and helpers that tests/system/test_ha.py shares with other tests."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import shared
from tests.support.waiting import last_of
from tests.system.conftest import FIRST_BLOCK, Operator, Ran, haste_of

RESOURCES = "/etc/pve/ha/resources.cfg"
MANAGER = "/etc/pve/ha/manager_status"
RULES = "/etc/pve/ha/rules.cfg"
SETTLE_SECONDS = 90.0


def read(lab: Lab, path: str) -> str:
    rc, out, _ = lab.exec("pve01", ["cat", path])
    return out.decode() if rc == 0 else ""


def lab_with_ha(folders: pytest.TempPathFactory, release: str = "9.2", haste: float = 1.0) -> Lab:
    """Three nodes that are reset when they lose quorum: 100, 102 and 103 are under HA, 105 runs on pve03 without it."""

    def start() -> Lab:
        return Lab.up(folders.mktemp("ha"), block=free_block(FIRST_BLOCK), pve=release, haste=haste, tied=True)

    return shared(f"system-ha-{release}-{haste}", start)


@pytest.fixture
def lab_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A test may name another release of Proxmox VE."""
    return lab_with_ha(tmp_path_factory, getattr(request, "param", "9.2"), haste_of(request))


class Ha:
    """HA on the lab.

    Attributes:
        sids, rules: what the cluster's files name.
    """

    def __init__(self, lab: Lab, operator: Operator) -> None:
        self.lab, self._operator = lab, operator
        self.sids = {f"{kind}:{vmid}" for kind, vmid in re.findall(r"^(vm|ct): (\d+)", read(lab, RESOURCES), re.M)}
        self.rules = set(re.findall(r"^[a-z]+-affinity: (\S+)", read(lab, RULES), re.M))

    def until(self, true: Callable[[Ran], bool], *, seconds: float = SETTLE_SECONDS) -> Ran:
        """Ask for the status until something is true of it."""
        ran = last_of(lambda: self._operator.fab("ha.status", "--json"), true, seconds)
        assert true(ran), ran.out
        return ran

    def at_home(self) -> bool:
        """Is no guest about to return to a node whose maintenance has ended? Until the manager acts, all look well."""
        return '"maintenance_node"' not in read(self.lab, MANAGER)

    def boots(self) -> dict[str, int]:
        return {row["name"]: row["boots"] for row in self.lab.status()["nodes"]}


def is_well(ran: Ran) -> bool:
    """Every guest is started, and every node's agent says so."""
    if ran.exit not in (0, 4):
        return False
    return all(row["state"] == "started" for row in ran.document["services"]) and all(
        row["agent"] in ("active", "idle") for row in ran.document["nodes"]
    )


@pytest.fixture
def ha(operator: Operator, lab: Lab) -> Iterator[Ha]:
    made = Ha(lab, operator)
    made.until(lambda ran: is_well(ran) and made.at_home())
    try:
        yield made
    finally:
        lab.restore()
        for order in ("arm-ha", "node-maintenance disable pve03"):
            lab.exec("pve01", ["ha-manager", "crm-command", *order.split()])
