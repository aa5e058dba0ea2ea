"""Restores with the guest identities and VMID rules of Proxmox VE 9.3, and with a changed storage library."""

from __future__ import annotations

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine import planning
from pvefleet.features.recovery.guest_restore.trial_config import is_placeholder
from pvefleet.features.recovery.guest_restore.volume_listing import LIST_VOLUMES
from pvefleet.features.recovery.sources.vmid_rules import VMID_RULES
from tests.support.drain_stage import make_empty_world
from tests.support.in_memory.world import World
from tests.support.local_sources import run_sources
from tests.support.plans import facts_for
from tests.support.restore_plans import plan
from tests.support.trial_stage import backed_up_world, make_restore_test

CONFIG = "memory: 512\nscsi0: local-zfs:vm-101-disk-0,size=4G\n"
UID, OTHER_UID = (f"meta: rtime=1,uid={letter * 20}\n" for letter in "ab")
MAC, OTHER_MAC = (f"net0: virtio=BC:24:11:00:00:0{number},bridge=vmbr0\n" for number in (1, 2))


def with_vm(current: str = "", saved: str = "") -> World:
    world = make_empty_world()
    world.vm(101, "pve02", CONFIG + current)
    world.backup(101, f"name: vm101\n{CONFIG}{saved}")
    return world


def with_rules(world: World, option: str, used: str = "") -> World:
    for node in world.nodes.values():
        node.overrides["vmid-rules"] = (0, f"next-id: {option}\n{used}", "")
    return world


@pytest.mark.parametrize(
    ("current", "saved", "is_refused"),
    [(UID + MAC, OTHER_UID + MAC, True), (UID + MAC, UID + OTHER_MAC, False), (UID + MAC, MAC, False)],
)
def test_guest_restore_refuses_a_backup_with_another_uid_regardless_of_the_mac_address(
    current: str, saved: str, is_refused: bool
) -> None:
    report = plan(with_vm(current, saved), "101").report

    assert bool(report.refusals) == any("its uid is" in finding.message for finding in report.findings) == is_refused


@pytest.mark.parametrize(
    ("option", "why"),
    [
        ("enforce=1,unique=1", "the cluster does not allow a VMID to be used again"),
        ("enforce=1,lower=200,upper=300", "the cluster allows only VMIDs from 200 to 299"),
    ],
)
def test_guest_restore_to_a_vmid_that_the_next_id_option_forbids_is_refused_with_a_fix(option: str, why: str) -> None:
    report = plan(with_rules(with_vm(), option, "100-105\n"), "101").report

    (finding,) = report.findings
    assert (bool(report.refusals), finding.message) == (True, f"cannot restore guest 101: {why}")
    assert f"pvesh set /cluster/options --next-id {option.replace('enforce=1', 'enforce=0')}" in finding.fix


@pytest.mark.parametrize("option", ["enforce=1", "unique=1", "enforce=0,unique=1,lower=200"])
def test_guest_restore_is_allowed_if_the_next_id_option_does_not_forbid_the_vmid(option: str) -> None:
    assert not plan(with_rules(with_vm(), option, "101\n"), "101").report.refusals


def test_unreadable_vmid_rules_are_reported_as_unknown_and_block_no_restore() -> None:
    world = backed_up_world()
    world.vm(150, "pve02", CONFIG.replace("101", "150"))
    world.backup(150)
    for node in world.nodes.values():
        node.overrides["vmid-rules"] = (3, "", "")
    trial = make_restore_test(world, "100")

    for report in (plan(world, "150").report, planning.plan(trial, facts_for(trial, world), ()).report):
        assert not report.refusals
        assert "unknown whether its next-id option allows the VMIDs" in report.impact[-1]


def test_a_restore_test_skips_the_vmids_of_earlier_tests() -> None:
    world = with_rules(backed_up_world(), "enforce=1,unique=1,upper=2000000", "1000100-1000400\n1000401\n")
    procedure = make_restore_test(world, "100")

    planned = planning.plan(procedure, facts_for(procedure, world), ())

    assert [test.test_id for test in planned.premise.tests] == [1000402]


@pytest.mark.parametrize(("as_id", "codes"), [(None, ["GRS-E-0022"]), (900, [])])
def test_restore_test_reports_an_error_unless_its_vmid_is_in_the_enforced_range(
    as_id: int | None, codes: list[str]
) -> None:
    world = with_rules(backed_up_world(), "enforce=1")
    procedure = make_restore_test(world, "100", as_id=as_id)

    report = planning.plan(procedure, facts_for(procedure, world), ()).report

    assert [finding.code for finding in report.findings] == codes


@pytest.mark.clocked
@pytest.mark.parametrize(
    ("files", "next_unused"),
    [
        ({}, 100),
        ({"datacenter.cfg": "next-id: enforce=1,unique=1\n"}, 100),
        (
            {"datacenter.cfg": "keyboard: fr\nnext-id: unique=1,enforce=1\n", "virtual-guest/used-guest-ids": "100\n"},
            101,
        ),
    ],
)
def test_vmid_rules_read_from_etc_pve_determine_the_next_unused_vmid(
    tmp_path: Path, files: dict[str, str], next_unused: int
) -> None:
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (source,) = VMID_RULES.sources

    rules = VMID_RULES.parse(run_sources(replace(source, shell=source.shell.replace("/etc/pve", str(tmp_path))))).value

    assert rules.next_unused(100) == next_unused


def test_restore_placeholder_config_is_recognized_with_a_uid_and_a_pending_uid() -> None:
    assert is_placeholder(f"lock: create\nmemory: 128\n{UID}\n[PENDING]\n{OTHER_UID}")
    assert not is_placeholder(CONFIG + UID)


def list_volumes(directory: Path, function: str, content: str = "images,rootdir") -> subprocess.CompletedProcess[str]:
    (directory / "PVE").mkdir()
    (directory / "PVE/RPCEnvironment.pm").write_text("sub PVE::RPCEnvironment::setup_default_cli_env {} 1;")
    (directory / "PVE/Storage.pm").write_text(f"package PVE::Storage; sub config {{}} {function} 1;")
    outputs = {"pvesh": f'{{"content":"{content}"}}', "pvesm": "Volid Format Type\ns:vm-101-disk-0 raw  images 1 101"}
    for name, output in outputs.items():
        (directory / name).write_text(f"#!/bin/sh\necho '{output}'\n")
        (directory / name).chmod(0o755)
    environment = {"PATH": f"{directory}:{os.environ['PATH']}", "PERL5LIB": str(directory)}
    return subprocess.run((*LIST_VOLUMES, "s", "101"), env=environment, capture_output=True, text=True, check=False)


CHANGED = ["", "sub vdisk_list { {} }", "sub vdisk_list { [] }", "sub vdisk_list { +{ s => [{ id => 1 }] } }"]


@pytest.mark.parametrize("function", CHANGED)
def test_volume_listing_falls_back_to_pvesm_if_the_pve_storage_library_has_changed(
    tmp_path: Path, function: str
) -> None:
    result = list_volumes(tmp_path, function)

    assert (result.returncode, result.stdout) == (0, "s:vm-101-disk-0\n")
    assert "the storage library of Proxmox VE has changed" in result.stderr


@pytest.mark.parametrize(
    ("function", "content", "reason"),
    [("", "rootdir", "cannot list the volumes"), ('sub vdisk_list { die "is not online\\n" }', "images", "not online")],
)
def test_volume_listing_fails_with_the_reason_if_the_storage_cannot_be_listed(
    tmp_path: Path, function: str, content: str, reason: str
) -> None:
    result = list_volumes(tmp_path, function, content)

    assert (bool(result.returncode), result.stdout, reason in result.stderr) == (True, "", True)
