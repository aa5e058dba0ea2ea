"""Test HA on a lab: commands that succeed without effect, watchdog resets, and recovery from a dead node."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.support.labs import shared_lab
from tests.support.waiting import poll_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

FIRST_BLOCK = 131
MARKER = "/run/watchdog-mux.active"
# Both checks use the same status output, because an output without any service would pass the second check alone.
STARTED = 'guests=$(ha-manager status | grep ^service) && ! grep -v started <<<"$guests"'


class Ha:
    """The lab's HA state, as reported by `ha-manager` and the nodes."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.shell = lab, Shell(lab)

    def status(self, node: str = "pve01") -> str:
        return self.shell.out(node, "ha-manager status")

    def started(self) -> None:
        """Wait until `ha-manager status` reports every HA resource as started."""
        self.shell.until("pve01", STARTED, seconds=90)

    def armed(self) -> set[str]:
        return {name for name in self.lab.names if self.shell.ok(name, f"[ -d {MARKER} ]")}

    def boots(self) -> dict[str, int]:
        return {row["name"]: row["boots"] for row in self.lab.status()["nodes"]}

    def until(self, condition: Callable[[], bool], *, seconds: float) -> None:
        assert poll_until(condition, bool, seconds, min_pause=0.2), self.lab.status()

    def place(self, sid: str, node: str = "pve01") -> str:
        line = next(line for line in self.status(node).splitlines() if line.startswith(f"service {sid} "))
        return line.partition("(")[2].partition(",")[0]


@pytest.fixture(scope="module")
def formed(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    return shared_lab(
        "lab-pve-ha", lambda: Lab.up(tmp_path_factory.mktemp("ha"), block=free_block(FIRST_BLOCK), tied=True)
    )


@pytest.fixture
def ha(formed: Lab) -> Iterator[Ha]:
    """Yield the HA state of a healthy cluster with HA resources on pve01 and pve03, and none on pve02."""
    ha = Ha(formed)
    ha.started()
    yield ha
    formed.restore()


def test_disarm_ha_closes_all_lab_watchdogs_and_arm_ha_restores_the_previous_state(ha: Ha) -> None:
    before = ha.status().splitlines()[-3:]
    assert {"pve01", "pve03"} <= ha.armed()

    ha.shell.out("pve02", "ha-manager crm-command disarm-ha freeze")
    ha.shell.until("pve01", "ha-manager status | grep '^fencing disarmed, resource mode: freeze'")

    assert ha.armed() == set()
    assert all(line.endswith("freeze)") for line in ha.status().splitlines()[-3:])
    assert ha.shell.out("pve01", "qm stop 100") == "Requesting HA stop for VM 100\n"
    ha.shell.out("pve02", "ha-manager crm-command node-maintenance enable pve03")
    ha.shell.until("pve01", "[ ! -s /etc/pve/ha/crm_commands ]")
    assert ha.shell.out("pve01", "qm status 100") == "status: running\n"
    assert "maintenance" not in ha.status()

    ha.shell.out("pve02", "ha-manager crm-command arm-ha")
    ha.started()
    assert ha.status().splitlines()[-3:] == before
    assert {"pve01", "pve03"} <= ha.armed()


def test_quorum_loss_makes_the_watchdog_reset_only_nodes_with_ha_resources(ha: Ha) -> None:
    ha.until(lambda: {"pve01", "pve03"} <= ha.armed(), seconds=30)
    before = ha.boots()

    ha.lab.partition(["pve01"], ["pve02"], ["pve03"])
    ha.until(lambda: all(ha.boots()[name] > before[name] for name in ("pve01", "pve03")), seconds=60)

    assert ha.boots()["pve02"] == before["pve02"]
    # If the CRM on pve02 had a watchdog open, it has closed that watchdog by now.
    assert "pve02" not in ha.armed()

    ha.lab.join()
    ha.lab.settle()
    ha.started()


def test_ha_guest_of_a_killed_node_is_recovered_and_does_not_fail_back(ha: Ha) -> None:
    assert ha.place("ct:102") == "pve03"
    # A migration that the failure interrupts leaves this lock.
    ha.shell.out("pve03", "sed -i '/^memory:/i lock: migrate' /etc/pve/lxc/102.conf")
    ha.shell.until("pve01", "grep '^lock: migrate' /etc/pve/nodes/pve03/lxc/102.conf")

    ha.lab.kill("pve03")
    ha.until(lambda: ha.place("ct:102") != "pve03", seconds=90)
    ha.started()

    recovery_node = ha.place("ct:102")
    assert ha.shell.out(recovery_node, "pct status 102") == "status: running\n", (ha.status(), ha.boots())
    assert "lock:" not in ha.shell.out(recovery_node, "pct config 102")
    message = f"recover service 'ct:102' from fenced node 'pve03' to node '{recovery_node}'"
    assert any(message in ha.shell.out(name, "journalctl -u pve-ha-crm") for name in ("pve01", "pve02"))

    ha.lab.start("pve03")
    ha.lab.settle()
    assert ha.place("ct:102") == recovery_node
    assert "102" not in ha.shell.out("pve03", "pct list")
