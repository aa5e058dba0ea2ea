"""``cluster.status`` reports onboot guests that are down, and its advice gets them running again."""

from __future__ import annotations

import shlex

import pytest

from lab import scenes
from lab.client import Lab
from tests.support.waiting import wait_for_script
from tests.system.conftest import Operator, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]


def follow_advice(operator: Operator, code: str) -> None:
    """Run the commands of the only finding about a guest, which must have this *code*."""
    status = operator.status()
    (finding,) = (finding for finding in status.document["findings"] if finding["code"].startswith("GST"))
    assert (status.exit != 0, finding["code"], finding["subject"]) == (True, code, "104")
    for command in finding["commands"]:
        result = operator.fab(*shlex.split(command)[1:], "--yes")
        assert result.exit == 0, result.out + result.err


@pytest.mark.parametrize("lock", ["rollback", "backup"])
def test_an_onboot_guest_with_a_stale_lock_is_unlocked_and_started(operator: Operator, lab: Lab, lock: str) -> None:
    scenes.shell(lab, "pve02", "qm set 104 --onboot 1")
    assert operator.status().exit == 0

    scenes.shell(lab, "pve02", f"qm set 104 --lock {lock}")
    follow_advice(operator, "GST-W-0004")

    assert "running" in scenes.shell(lab, "pve02", "qm status 104")
    assert operator.status().exit == 0
    scenes.shell(lab, "pve02", "qm shutdown 104")
    assert operator.status().document["findings"] == []
    scenes.shell(lab, "pve02", "qm set 104 --delete onboot")


def test_the_lock_of_a_running_task_is_not_reported(operator: Operator, lab: Lab) -> None:
    durations = "/etc/pvelab/durations.json"
    scenes.shell(lab, "pve02", f"""echo '{{"qmsnapshot": 8}}' >{durations}""")
    scenes.shell(lab, "pve02", "systemd-run --collect qm snapshot 104 slow")
    wait_for_script(lab, "pve02", "qm config 104 | grep 'lock: snapshot'")

    status = operator.status()

    scenes.shell(lab, "pve02", f"qm config 104 | grep 'lock: snapshot' && rm {durations}")
    wait_for_script(lab, "pve02", "qm delsnapshot 104 slow")
    assert status.exit == 0, status.out


def test_the_onboot_guest_of_a_reinstalled_member_is_started_after_the_join(operator: Operator, lab: Lab) -> None:
    scenes.shell(lab, "pve02", "qm set 104 --onboot 1; qm start 104")
    scenes.reinstall(lab, "pve02", "pool")
    joined = operator.fab("-H", "pve02", "cluster.join", "--accept", "PFL-W-0012=disks are there", "--yes")
    assert joined.exit == 0, joined.out + joined.err

    follow_advice(operator, "GST-W-0025")

    assert "running" in scenes.shell(lab, "pve02", "qm status 104")
    assert wait_until_healthy(operator, lab)
    scenes.shell(lab, "pve02", "qm set 104 --delete onboot")
