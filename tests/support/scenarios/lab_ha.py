"""Fixtures for a lab with HA, and helpers that wait for an HA status."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.support.labs import shared_lab, wants_systemd
from tests.support.waiting import poll_until
from tests.system.conftest import FIRST_BLOCK, CommandResult, Operator, speedup_for

RESOURCES = "/etc/pve/ha/resources.cfg"
MANAGER = "/etc/pve/ha/manager_status"
RULES = "/etc/pve/ha/rules.cfg"
SETTLE_SECONDS = 90.0


def read_lab_file(lab: Lab, path: str) -> str:
    rc, out, _ = lab.exec("pve01", ["cat", path])
    return out.decode() if rc == 0 else ""


def lab_with_ha(
    tmp_path_factory: pytest.TempPathFactory, release: str = "9.2", haste: float = 1.0, *, systemd: bool = False
) -> Lab:
    """Return a lab of three nodes that fence themselves when they lose quorum.

    Guests 100, 102 and 103 are HA resources. Guest 105 is a non-HA guest that runs on pve03.
    """

    def start() -> Lab:
        return Lab.up(
            tmp_path_factory.mktemp("ha"),
            block=free_block(FIRST_BLOCK),
            pve=release,
            haste=haste,
            systemd=systemd,
            tied=True,
        )

    return shared_lab(f"system-ha-{release}-{haste}-{systemd}", start)


@pytest.fixture
def lab_cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Return the lab with HA. An indirect parameter selects the Proxmox VE release."""
    return lab_with_ha(
        tmp_path_factory, getattr(request, "param", "9.2"), speedup_for(request), systemd=wants_systemd(request)
    )


on_both_inits = pytest.mark.parametrize(
    "lab_cluster", ["9.2", pytest.param("9.2", marks=pytest.mark.systemd)], ids=["emulated", "systemd"], indirect=True
)
"""Runs a test on the emulated PID 1 and on real systemd."""


class LabHa:
    """The HA stack of a lab.

    Attributes:
        sids: the IDs of the HA resources in resources.cfg.
        rules: the names of the rules in rules.cfg.
    """

    def __init__(self, lab: Lab, operator: Operator) -> None:
        self.lab, self._operator = lab, operator
        self.sids = {
            f"{kind}:{vmid}" for kind, vmid in re.findall(r"^(vm|ct): (\d+)", read_lab_file(lab, RESOURCES), re.M)
        }
        self.rules = set(re.findall(r"^[a-z]+-affinity: (\S+)", read_lab_file(lab, RULES), re.M))

    def until(self, condition: Callable[[CommandResult], bool], *, seconds: float = SETTLE_SECONDS) -> CommandResult:
        """Poll ``ha.status`` until its result meets *condition*, and return that result."""
        ran = poll_until(lambda: self._operator.fab("ha.status", "--json"), condition, seconds)
        assert condition(ran), ran.out
        return ran

    def has_no_pending_failback(self) -> bool:
        """Check that no guest is waiting to fail back after a node's maintenance. The HA status does not show this."""
        return '"maintenance_node"' not in read_lab_file(self.lab, MANAGER)

    def boots(self) -> dict[str, int]:
        return {row["name"]: row["boots"] for row in self.lab.status()["nodes"]}


def is_ha_healthy(ran: CommandResult) -> bool:
    """Check that every HA resource is started, and that every LRM is active or idle."""
    if ran.exit not in (0, 4):
        return False
    return all(row["state"] == "started" for row in ran.document["services"]) and all(
        row["agent"] in ("active", "idle") for row in ran.document["nodes"]
    )


@pytest.fixture
def ha(operator: Operator, lab: Lab) -> Iterator[LabHa]:
    lab_ha = LabHa(lab, operator)
    lab_ha.until(lambda ran: is_ha_healthy(ran) and lab_ha.has_no_pending_failback())
    try:
        yield lab_ha
    finally:
        lab.restore()
        for command in ("arm-ha", "node-maintenance disable pve03"):
            lab.exec("pve01", ["ha-manager", "crm-command", *command.split()])
