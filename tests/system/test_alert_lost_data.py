"""Tests that the agents report a loss if a node returns, unprotected, after HA has recovered its replicated guest."""

from __future__ import annotations

import pytest

from lab.client import Lab
from lab.scenes import shell
from pvefleet.facts.agent.guard import DIRECTORY
from tests.support.alert_receiver import Receiver
from tests.support.scenarios.lab_alerts import ALERT_TIMEOUT_SECONDS, check_now, messages, receiver
from tests.support.scenarios.lab_ha import lab_cluster
from tests.support.variants import Guest, await_recovery
from tests.support.waiting import wait_until
from tests.system.conftest import Operator

__all__ = ["lab_cluster", "receiver"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

GUEST = Guest(200, "pve02", replica="pve01", ha=True, rule="pve02,pve01")
DISK = "/dev/zvol/rpool/data/vm-200-disk-0"


def test_alert_about_unreplicated_data_ends_as_lost_when_replication_overwrites_it(
    receiver: Receiver, operator: Operator, lab: Lab
) -> None:
    def states() -> list[str]:
        return [state for state, code, _ in messages(receiver) if code == "REP-W-0027"]

    shell(lab, "pve02", f"touch {DIRECTORY}/off")
    shell(lab, "pve02", " && ".join(GUEST.commands(has_rules=True)), seconds=120)
    shell(lab, "pve02", f"echo UNREPLICATED >>{DISK}")
    lab.kill("pve02")
    shell(lab, "pve01", await_recovery(GUEST, "pve01").partition("# ")[2], seconds=300)
    assert "replication.disable" in operator.fab("cluster.status").out.splitlines()[-1]
    assert "REP-W-0027 pve02" in check_now(lab, "pve01")
    assert wait_until(lambda: states() == ["firing"], ALERT_TIMEOUT_SECONDS)

    lab.start("pve02")
    shell(lab, "pve01", "until pvesr run --id 200-0; do sleep 2; done", seconds=120)
    assert "UNREPLICATED" not in shell(lab, "pve02", f"cat {DISK}")
    check_now(lab, "pve01")

    assert wait_until(lambda: len(states()) > 1, ALERT_TIMEOUT_SECONDS)
    assert states() == ["firing", "lost"]
