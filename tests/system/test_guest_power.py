"""Guests are shut down, started, rebooted, resumed and stopped on a lab."""

from __future__ import annotations

import pytest

from lab.client import Lab
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


@pytest.mark.story("guest.start", "guest.shutdown", "guest.stop", "guest.reboot", "guest.resume")
def test_guests_pass_through_every_power_state(operator: Operator, lab: Lab) -> None:
    def on_node(*argv: str) -> str:
        return lab.exec("pve01", list(argv))[1].decode().strip()

    def succeeds(*argv: str) -> None:
        ran = operator.fab(*argv)
        assert ran.exit == 0, ran.out + ran.err

    pid_file = "/run/qemu-server/100.pid"
    pid = on_node("cat", pid_file)
    succeeds("guest.reboot", "@running,-@node-pve03", "--yes")
    assert on_node("cat", pid_file) not in ("", pid)

    succeeds("guest.shutdown", "100", "--yes")
    assert on_node("qm", "status", "100") == "status: stopped"
    succeeds("guest.start", "100", "--yes")

    on_node("qm", "suspend", "100")
    refused = operator.fab("guest.shutdown", "100", "--yes")
    assert (refused.exit, "guest.resume 100" in refused.err) == (3, True), refused.err
    succeeds("guest.resume", "100", "--yes")
    assert on_node("qm", "status", "100") == "status: running"

    succeeds("guest.stop", "100", "--confirm", "cut power to 100")
    assert on_node("qm", "status", "100") == "status: stopped"
    succeeds("guest.start", "100", "--yes")
