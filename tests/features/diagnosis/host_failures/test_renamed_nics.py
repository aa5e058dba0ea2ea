"""An upgrade renames a NIC."""

from __future__ import annotations

from tests.support.boot_answers import BRIDGE, PENDING_KERNEL, network_cause, nic, run_boot_check, source_outputs
from tests.support.in_memory.world import World


def test_boot_check_predicts_a_nic_rename_by_an_upgraded_udev() -> None:
    cause = network_cause(BRIDGE.format("enp3s0"), nic("enp3s0", "ens2np0", "enp3s0np0"))

    (finding,) = run_boot_check(World(), cause).findings

    assert finding.code == "BOT-E-0010"
    assert finding.message == "pve02 would boot without a NIC for vmbr0: enp3s0 would be renamed to ens2np0"


def test_boot_check_predicts_a_nic_rename_by_a_changed_kernel_command_line() -> None:
    cause = network_cause(BRIDGE.format("eth0"), nic("eth0", "eno1"), kernel_names_now=True)

    (finding,) = run_boot_check(World(), cause).findings

    assert finding.message.endswith("eth0 would be renamed to eno1")


def test_boot_check_only_notes_that_a_new_kernel_may_rename_a_nic() -> None:
    causes = source_outputs(next_boot=PENDING_KERNEL), network_cause(BRIDGE.format("eno1"), nic("eno1", "eno1"))

    report = run_boot_check(World(), *causes)

    assert ([finding.code for finding in report.findings], report.exit_code) == (["BOT-I-0012"], 0)
