"""A node that has booted without quorum gets it, after one of its onboot guests was restored on another node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from lab.scenes import power_off, shell
from pvefleet.core.findings.quorum import STARTALL_WORKER
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

SHARED_STORAGE = r"""
mkdir -p /srv/shared/nas
printf '\ndir: nas\n\tpath /srv/shared/nas\n\tcontent backup,images\n\tshared 1\n' >>/etc/pve/storage.cfg
"""
CREATE = "qm create {0} --memory 16 --onboot 1 --net0 virtio,bridge=vmbr0 --scsi0 local-zfs:1 --start 1"


@pytest.fixture
def own_lab(tmp_path: Path) -> Iterator[Lab]:
    lab = Lab.up(tmp_path / "lab", guests=0, block=free_block(101), ha=False, tied=True)
    yield lab
    lab.down()


def test_reset_of_a_removed_node_does_not_start_the_guest_that_was_restored_elsewhere(
    own_lab: Lab, tmp_path: Path
) -> None:
    lab, operator, state = own_lab, Operator(own_lab.hosts_toml), tmp_path / "state"
    shell(lab, "pve03", f"{SHARED_STORAGE}{CREATE.format(110)}; {CREATE.format(111)}; vzdump 110 --storage nas")
    power_off(lab, "pve03")
    operator.change(state, "guest.restore", "110", "--to", "pve01", "--confirm", "reset to backup")
    operator.change(state, "cluster.remove", "pve03", "--dead", "--confirm", "remove pve03")
    lab.start("pve03")
    wait_for_script(lab, "pve03", f"test -d /etc/pve/nodes && pgrep -f {STARTALL_WORKER}")

    reset = ("-H", "pve03", "cluster.reset", "--confirm", "reset pve03", "--accept", "SEP-W-0005:pve03=decided")
    result = operator.fab(*reset, PVEFLEET_STATE=str(state), seconds=CHANGE_SECONDS)
    assert result.exit == 0, result.out + result.err
    wait_for_script(lab, "pve03", f"! pgrep -f {STARTALL_WORKER}")

    assert shell(lab, "pve03", "qm status 110; qm status 111").split()[1::2] == ["stopped", "running"]
    assert shell(lab, "pve01", "qm status 110").split() == ["status:", "running"]
    assert "disabled" in shell(lab, "pve03", "pvesm status --storage nas")
