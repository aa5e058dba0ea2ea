"""Guests are restored from vzdump archives on a lab."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from lab.client import Lab
from lab.scenes import shell
from tests.support.disk_markers import assert_markers, write_markers
from tests.support.fab_process import FabProcess, resume
from tests.support.labs import mark_lab_for_replacement
from tests.support.waiting import wait_for_script
from tests.system.conftest import CHANGE_SECONDS, CommandResult, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

CONFIRM = ("--confirm", "reset to backup")


def restore(operator: Operator, *arguments: str, exit: int = 0) -> CommandResult:
    result = operator.fab("guest.restore", *arguments, seconds=CHANGE_SECONDS, COLUMNS="1000")
    print("$ guest.restore", *arguments, f"\n{result.out}{result.err}")
    assert result.exit == exit
    return result


def disk(vmid: int) -> str:
    return f"$(pvesm path local-zfs:vm-{vmid}-disk-0)"


def test_restore_keeps_ha_rules_and_replication_and_a_bad_archive_blocks_no_other_guest(
    operator: Operator, lab: Lab
) -> None:
    mark_lab_for_replacement()
    shell(lab, "pve01", "pvesr create-local-job 100-7 pve02; ha-manager add vm:100 --max_restart 3")
    shell(lab, "pve01", "ha-manager rules add node-affinity home --resources vm:100 --nodes pve01")
    shell(lab, "pve01", "qm set 100 --startup order=2 --ide2 local-zfs:cloudinit")
    shell(lab, "pve03", "pct set 102 --onboot 1 --startup order=1")
    markers = write_markers(lab)
    for node in lab.names:
        shell(lab, node, "vzdump --all 1 --storage local")
    # Two backups in the same second would have the same name.
    shell(lab, "pve02", "sleep 1")
    shell(lab, "pve02", "vzdump 101 --storage local && truncate -s -9 $(ls /var/lib/vz/dump/*-101-*.zst | tail -n 1)")
    assert "GRS-E-0001" in restore(operator, "100", *CONFIRM, exit=3).err
    shell(lab, "pve03", "pct stop 102 && pct destroy 102")
    shell(lab, "pve01", "ha-manager set vm:100 --state stopped")
    wait_for_script(lab, "pve01", "qm status 100 | grep stopped")
    shell(lab, "pve01", f"echo damaged >{disk(100)}")
    untouched = shell(lab, "pve02", "qm config 101")

    result = restore(operator, "100-102", "--start", "all", *CONFIRM, exit=20)

    assert shell(lab, "pve02", "qm config 101") == untouched
    previous = re.search(r"previous backup.* guest\.restore (101 --before \S+)", result.out)
    assert previous
    restore(operator, *shlex.split(previous[1]), *CONFIRM)
    assert_markers(lab, markers)
    wait_for_script(lab, "pve01", "ha-manager status | grep 'vm:100 (pve01, started)' && pvesr run --id 100-7")
    assert "max_restart 3" in shell(lab, "pve01", "cat /etc/pve/ha/resources.cfg")
    assert "vm:100" in shell(lab, "pve01", "cat /etc/pve/ha/rules.cfg")
    assert re.search(r"/old-\d+-vm-100-disk-0", shell(lab, "pve02", "zfs list -H -o name"))
    assert "running" in shell(lab, "pve03", "pct status 102")

    restore(operator, "100", "--as", "900", "--yes")
    macs = {re.findall(r"virtio=([^,]+)", shell(lab, "pve01", f"qm config {vmid}"))[0] for vmid in (100, 900)}
    assert (len(macs), "stopped" in shell(lab, "pve01", "qm status 900")) == (2, True)


def test_the_guest_of_a_dead_node_is_restored_once_the_node_is_confirmed_down(operator: Operator, lab: Lab) -> None:
    mark_lab_for_replacement()
    shell(lab, "pve03", "pct set 105 --onboot 1")
    markers = {key: text for key, text in write_markers(lab).items() if key[0] == 105}
    archive = shell(lab, "pve03", "vzdump 105 --storage local >&2 && ls /var/lib/vz/dump/*-105-*.zst").strip()
    content = shell(lab, "pve03", f"base64 -w0 {archive}")
    shell(lab, "pve01", f"mkdir -p /var/lib/vz/dump && echo {content} | base64 -d >{archive}")
    lab.partition(["pve01", "pve02"], ["pve03"])
    wait_for_script(lab, "pve01", """grep '"pve03".*"online": 0' /etc/pve/.members""")
    restore(operator, "105", "--off", "pve03=a guess", "--confirm", "pve03 is off, reset to backup", exit=3)
    lab.kill("pve03")

    restore(operator, "105", *CONFIRM)

    assert_markers(lab, markers)
    lab.restore()
    wait_for_script(lab, "pve03", "test -w /etc/pve/local/ && test ! -e /etc/pve/local/lxc/105.conf")
    assert re.search(r"^105-0 +No", shell(lab, "pve01", "pvesr status"), re.MULTILINE)
    salvage = operator.fab("guest.salvage", "pve03", "--plan", "--json")
    assert "aside/105" in [step["id"] for step in salvage.document["steps"]], salvage.out


@pytest.mark.parametrize("is_killed", [False, True], ids=["pvefleet sees the crash", "pvefleet is killed first"])
def test_restore_resumed_after_a_node_crash_reports_the_incomplete_volume(
    operator: Operator, lab: Lab, tmp_path: Path, is_killed: bool
) -> None:
    mark_lab_for_replacement()
    shell(lab, "pve02", f"echo good >{disk(101)} && vzdump 101 --storage local && echo damaged >{disk(101)}")
    shell(lab, "pve02", """echo '{"qmrestore": 300}' >/etc/pvelab/durations.json""")
    run = FabProcess(operator.hosts, tmp_path / "first", "guest.restore", "101", *CONFIRM)
    run_id = run.until_waiting("restore/101")["run"]
    wait_for_script(lab, "pve02", "qm config 101 | grep -x 'memory: 128' && zfs list rpool/data/vm-101-disk-0")
    shell(lab, "pve02", "rm /etc/pvelab/durations.json")
    if is_killed:
        run.kill()
    lab.kill("pve02")
    if not is_killed:
        run.end()
    lab.start("pve02")
    wait_for_script(lab, "pve02", "test -w /etc/pve/local/")

    code, report, error = resume(operator.hosts, tmp_path / "second", run_id, *(() if is_killed else CONFIRM))

    assert code == 0, (report, error)
    assert shell(lab, "pve02", f"head -n 1 {disk(101)}").strip() == "good"
    (note,) = [note for note in report["next"] if "may be incomplete" in note]
    shell(lab, "pve02", note.rpartition(": ")[2])
    assert shell(lab, "pve02", "head -n 1 /dev/zvol/rpool/data/*-vm-101-disk-0").strip() == "damaged"


def test_resumed_container_restore_suggests_freeing_only_the_incomplete_volume(
    operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    mark_lab_for_replacement()
    shell(lab, "pve02", "pvesm add dir containers --path /srv/containers --content rootdir")
    shell(lab, "pve02", "pct create 220 local:vztmpl/debian.tar.zst --memory 128 --rootfs containers:1")
    shell(lab, "pve02", "vzdump 220 --storage local && rm /etc/pve/local/lxc/220.conf")
    shell(lab, "pve02", """echo '{"vzrestore": 300}' >/etc/pvelab/durations.json""")
    run = FabProcess(operator.hosts, tmp_path / "first", "guest.restore", "220", "--yes")
    run_id = run.until_waiting("restore/220")["run"]
    wait_for_script(lab, "pve02", "ls /srv/containers/images/220 | grep disk-1")
    run.kill()
    lab.kill("pve02")
    lab.start("pve02")
    wait_for_script(lab, "pve02", "test -w /etc/pve/local/ && rm /etc/pvelab/durations.json")

    code, report, error = resume(operator.hosts, tmp_path / "second", run_id)

    assert code == 0, (report, error)
    assert re.findall(r"pvesm free containers:\S+-(disk-\d)", " ".join(report["next"])) == ["disk-1"]
