"""Test the refusals and edge cases of the emulated `qm` and `pct` snapshot commands on lab nodes."""

from __future__ import annotations

import pytest

from tests.lab.pve.captures import Shell
from tests.support.scenarios.lab_pve_replication import create_vm_on_zfs, nodes_without_scheduler, snapshots

__all__ = ["nodes_without_scheduler"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(120)]

CONF = "/etc/pve/qemu-server/100.conf"


def test_snapshot_refuses_unknown_options_and_templates_and_skips_a_stopped_vms_ram(
    nodes_without_scheduler: Shell,
) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 100)
    create_vm_on_zfs(nodes_without_scheduler, 101)
    nodes_without_scheduler.out("pve01", "qm set 101 --template 1")

    code, _, error = nodes_without_scheduler.run("pve01", "qm snapshot 100 one --get-config")
    assert (code, error.splitlines()[:2]) == (255, ["Unknown option: get-config", "400 unable to parse option"])
    assert nodes_without_scheduler.run("pve01", "pct snapshot 100 one --vmstate 1")[2].startswith(
        "Unknown option: vmstate\n"
    )
    template = "you can't take a snapshot if it's a template\n"
    assert nodes_without_scheduler.run("pve01", "qm snapshot 101 one") == (255, "", template)
    assert snapshots(nodes_without_scheduler, "pve01", 100) == snapshots(nodes_without_scheduler, "pve01", 101) == []

    nodes_without_scheduler.out("pve01", "qm snapshot 100 one --vmstate 1")
    assert snapshots(nodes_without_scheduler, "pve01", 100) == ["one"]
    assert "vmstate" not in nodes_without_scheduler.out("pve01", f"cat {CONF}")


def test_rollback_keeps_the_current_description_and_generates_a_new_vmgenid(nodes_without_scheduler: Shell) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 100)
    old = "11111111-2222-3333-4444-555555555555"
    nodes_without_scheduler.out("pve01", f"qm set 100 --vmgenid {old} --description then && qm snapshot 100 one")
    nodes_without_scheduler.out("pve01", "qm set 100 --memory 128 --description now && qm rollback 100 one")

    config = nodes_without_scheduler.out("pve01", "qm config 100")
    assert "description: now" in config
    assert "memory: 64\n" in config
    assert "vmgenid: " in config
    assert old not in config


def test_rollback_to_an_incomplete_snapshot_is_refused_without_stopping_the_vm(nodes_without_scheduler: Shell) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 100)
    nodes_without_scheduler.out("pve01", "qm start 100 && qm snapshot 100 half")
    half = nodes_without_scheduler.out("pve01", f"cat {CONF}").replace("snaptime: ", "snapstate: prepare\nsnaptime: ")
    nodes_without_scheduler.out("pve01", f"cat >{CONF} <<'END'\n{half}END")

    error = "unable to rollback to incomplete snapshot (snapstate = prepare)\n"
    assert nodes_without_scheduler.run("pve01", "qm rollback 100 half") == (255, "", error)
    assert nodes_without_scheduler.out("pve01", "qm status 100") == "status: running\n"


def test_rollback_and_delsnapshot_time_out_while_replication_holds_the_guest_lock(
    nodes_without_scheduler: Shell,
) -> None:
    create_vm_on_zfs(nodes_without_scheduler, 100)
    nodes_without_scheduler.out("pve01", "qm snapshot 100 one")
    lock = "/var/lock/pve-manager/pve-migrate-100"
    script = f"""
        mkdir -p $(dirname {lock})
        flock {lock} sleep 14 &
        sleep 0.5
        qm rollback 100 one 2>/run/rollback &
        first=$!
        qm delsnapshot 100 one 2>/run/delsnapshot
        echo $?
        wait $first
        echo $?
        cat /run/rollback /run/delsnapshot
        kill %1
    """
    began = nodes_without_scheduler.out("pve01", "date +%s")
    lines = nodes_without_scheduler.out("pve01", script).splitlines()

    assert lines == [
        "255",
        "255",
        f"can't lock file '{lock}' - got timeout",
        "Failed to obtain guest migration lock - replication running?",
    ]
    assert int(nodes_without_scheduler.out("pve01", "date +%s")) - int(began) >= 10
    assert snapshots(nodes_without_scheduler, "pve01", 100) == ["one"]
