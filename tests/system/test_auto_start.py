"""Tests that the guests start without operator action when power returns after a UPS shutdown."""

from __future__ import annotations

import time

import pytest

from lab.client import Lab
from pvefleet.features.cluster_power.emergency.order import STATE_DIRECTORY
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement
from tests.support.scenarios.lab_ha import LabHa, ha, is_ha_healthy, lab_cluster, on_both_inits
from tests.support.scenarios.lab_maintenance import running_lab_guests
from tests.support.ups_examples import nut_command
from tests.support.waiting import poll_until, wait_until
from tests.system.conftest import CommandResult, Operator

__all__ = ["ha", "lab_cluster"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

_BACKUP = """\
qm start 101 && echo '{"vzdump": 900}' >/etc/pvelab/durations.json && systemd-run --quiet --unit night vzdump 101
"""
_KILLED_CALLER = f"""\
setsid sh -c "$1" >/tmp/ups.log 2>&1 </dev/null &
sleep 2
# A busy test machine needs more than two seconds to start Python.
timeout 40 sh -c 'until [ -s {STATE_DIRECTORY}/alive ]; do sleep 0.05; done'
kill -KILL -$!
"""


def owner(lab: Lab, vmid: int) -> str:
    return sh(lab, "pve01", f"echo /etc/pve/nodes/*/*/{vmid}.conf")[1].split("/")[4]


def lock(lab: Lab, vmid: int, kind: str) -> None:
    path = f"/etc/pve/qemu-server/{vmid}.conf"
    assert sh(lab, owner(lab, vmid), f"""conf=$(cat {path}) && printf 'lock: {kind}\\n%s\\n' "$conf" >{path}""")[0] == 0


def waiting_reasons(status: CommandResult) -> list[str]:
    pending = (finding for finding in status.document["findings"] if finding["code"] == "SIT-E-0020")
    return [line for finding in pending for line in finding["evidence"]]


@on_both_inits
def test_guests_run_again_after_a_ups_shutdown_with_a_dead_node_a_backup_and_a_stale_lock(
    operator: Operator, lab: Lab, ha: LabHa
) -> None:
    mark_lab_for_replacement()
    assert operator.fab("node.install", "--yes", seconds=120).exit == 0
    assert sh(lab, owner(lab, 101), _BACKUP)[0] == 0
    assert sh(lab, owner(lab, 104), "qm start 104")[0] == 0
    lock(lab, 104, "snapshot")
    assert wait_until(lambda: "lock: backup" in sh(lab, owner(lab, 101), "qm config 101")[1], 30)
    assert sh(lab, "pve01", "pvefleet node.record")[0] == 0
    before = running_lab_guests(lab)
    assert before[105] == "pve03", "a non-HA guest without onboot is on the node that dies"
    assert "pve03" not in (before[101], before[104])
    lab.kill("pve03")
    boots, started_at = ha.boots(), time.monotonic()

    assert lab.exec("pve01", ["sh", "-c", _KILLED_CALLER, "ups", nut_command("lab")])[0] == 0

    print(f"caller killed after {time.monotonic() - started_at:.1f} s")
    assert wait_until(lambda: {row["state"] for row in lab.status()["nodes"]} == {"off"}, 300)
    print(f"all nodes off after {time.monotonic() - started_at:.0f} s")
    assert ha.boots() == boots, "no watchdog has reset a node"

    lab.start("pve01")
    lab.start("pve02")
    lab.wait_quorate(("pve01", "pve02"))

    waiting = poll_until(operator.status, lambda status: "pve03" in " ".join(waiting_reasons(status)), 90)
    assert "pve03 is not" in " ".join(waiting_reasons(waiting)), waiting.out
    assert not running_lab_guests(lab, ("pve01", "pve02")).keys() & {101, 104}
    assert "aborted a backup" in sh(lab, "pve01", "cat /var/lib/pvefleet/runs/*/emergency/*.json")[1]

    lab.start("pve03")
    started_at = time.monotonic()

    def starts() -> list[str]:
        return [run["state"] for run in operator.runs() if run["procedure"] == "cluster.start"]

    def has_ended() -> bool:
        time.sleep(3)
        return " done " in sh(lab, "pve01", "cat /var/lib/pvefleet/last-shutdown")[1]

    assert wait_until(has_ended, 240), [sh(lab, name, "journalctl -u pvefleet-auto-start") for name in lab.names]
    print(f"started after {time.monotonic() - started_at:.0f} s")
    assert running_lab_guests(lab).keys() == before.keys()
    assert poll_until(starts, lambda states: states == ["done"], 30) == ["done"]
    ha.until(is_ha_healthy)
    assert not waiting_reasons(operator.status())
