"""Findings from the kernel log, and findings about memory and I/O pressure."""

from __future__ import annotations

import pytest

from pvefleet.features.diagnosis.sources.kernel_log import MAX_REPEATS
from pvefleet.features.diagnosis.sources.kernel_messages import Fault, classify
from tests.support import kernel_faults as faults
from tests.support.fixes import fix_problem
from tests.support.kernel_faults import busy_host, kernel_findings, oom_kill, set_kernel_log, set_pressure

# The messages have the formats of Linux, with invented devices and numbers.
HARMLESS = (
    "blk_update_request: I/O error, dev fd1, sector 0 op 0x0:(READ) flags 0x0 phys_seg 2 prio class 2",
    "I/O error, dev sr1, sector 731904 op 0x0:(READ) flags 0x80700 phys_seg 4 prio class 2",
    "I/O error, dev sdq, sector 0 op 0x0:(READ) flags 0x0 phys_seg 3 prio class 2",
    "critical target error, dev sda, sector 58204160 op 0x3:(DISCARD) flags 0x0 phys_seg 1 prio class 2",
    "operation not supported error, dev nvme3n1, sector 917504 op 0x9:(WRITE_ZEROES) flags 0x0 phys_seg 0",
    "pcieport 0000:c0:03.4: PCIe Bus Error: severity=Correctable, type=Data Link Layer, (Transmitter ID)",
    "nvme nvme3: missing or invalid SUBNQN field.",
    "nvme nvme3: I/O tag 419 (71a3) QID 14 timeout, completion polled",
    "EDAC MC2: Giving out device to module lab_edac controller LAB: DEV 0000:7e:0c.0 (INTERRUPT)",
    "EDAC igen6 MC1: HANDLING IBECC MEMORY ERROR",
    "ACPI BIOS Error (bug): Could not resolve symbol [\\_SB.LAB0.FAN7], AE_NOT_FOUND (20240827/psargs-332)",
    "[Firmware Bug]: TSC_DEADLINE disabled due to Errata; please update microcode to version: 0x47 (or later)",
    "EXT4-fs (dm-19): write access unavailable, skipping orphan cleanup",
    "EXT4-fs warning (device dm-19): ext4_multi_mount_protect:324: MMP interval 57 higher than expected, please wait.",
    "ata9.00: exception Emask 0x0 SAct 0x1c00 SErr 0x0 action 0x6 frozen",
    "Buffer I/O error on dev dm-19, logical block 0, async page read",
    "Buffer I/O error on dev sr1, logical block 91488, async page read",
    "traps: report[60417] general protection fault ip:55d3 sp:7ffe error:0 in report[55d0+9000]",
    "x86/split lock detection: #AC: CPU 5/KVM/60417 took a split_lock trap at address: 0x41c09e3f",
    "zfs: module license 'CDDL' taints kernel.",
)
FAULTY = (
    (Fault.IO_ERROR, "nvme4", "nvme nvme4: controller is down; will reset: CSTS=0x3, PCI_STATUS=0x2010"),
    (Fault.IO_ERROR, "nvme7", "nvme nvme7: I/O tag 733 (52dd) opcode 0x2 (Read) QID 9 timeout, reset controller"),
    (Fault.IO_ERROR, "sdk", "blk_update_request: I/O error, dev sdk, sector 88310272 op 0x1:(WRITE) flags 0x700"),
    (Fault.FILESYSTEM_ERROR, "dm-23", "XFS (dm-23): Corruption detected. Unmount and run xfs_repair"),
    (Fault.HARDWARE_ERROR, "", "mce: [Hardware Error]: CPU 19: Machine Check Exception: 5 Bank 11: b2000000004e0151"),
    (Fault.HARDWARE_ERROR, "", "{12}[Hardware Error]: event severity: fatal"),
    (Fault.CORRECTED_ERROR, "", "mce: [Hardware Error]: CPU 27: Machine Check: 0 Bank 9: 9000004000310093"),
    (Fault.NIC_HANG, "eth6", "NETDEV WATCHDOG: eth6 (bnx2x): transmit queue 13 timed out"),
    (Fault.NIC_HANG, "ens7f1", "ice 0000:c7:00.1 ens7f1: NETDEV WATCHDOG: CPU: 21: transmit queue 6 timed out 5377 ms"),
    (Fault.HUNG_TASK, "kworker/u96:5", "INFO: task kworker/u96:5:47106 blocked for more than 368 seconds."),
    (Fault.OOPS, "", "BUG: kernel NULL pointer dereference, address: 00000000000002d8"),
    (Fault.PANIC, "", "Kernel panic - not syncing: Fatal exception in interrupt"),
)


@pytest.mark.parametrize(("fault", "name", "message"), FAULTY)
def test_kernel_fault_message_is_classified_with_its_device(fault: Fault, name: str, message: str) -> None:
    found = classify(f"[  123.604968] {message}")

    assert found is not None
    assert (found.type, found.name) == (fault, name)


def test_harmless_kernel_messages_and_machine_checks_at_boot_give_no_finding() -> None:
    world = busy_host()
    world["pve01"].uptime = 3600
    at_boot = [(3599 - bank, f"mce: [Hardware Error]: CPU 0: Machine Check: 0 Bank {bank}: ee00") for bank in range(12)]
    set_kernel_log(world, *at_boot, (90, faults.CORRECTED), *((60, message) for message in HARMLESS))

    assert kernel_findings(world) == ()


@pytest.mark.parametrize("code", faults.FAULTS)
def test_each_kernel_fault_gives_exactly_one_finding(code: str) -> None:
    world = busy_host()
    faults.FAULTS[code](world)

    assert [finding.code for finding in kernel_findings(world)] == [code]


def test_oom_finding_distinguishes_a_containers_memory_limit_from_a_nested_limit() -> None:
    world = busy_host()
    faults.FAULTS["KRN-W-0002"](world)
    (own,) = kernel_findings(world)
    docker = "/lxc/101/ns/system.slice/docker-5c07ab3e68f2.scope"
    set_kernel_log(world, *oom_kill(60, docker, "indexer", limit=docker))
    (nested,) = kernel_findings(world)

    assert own.message == "CT 101 (ct101) on pve01 reached its own memory limit, and the kernel killed apt-get"
    assert (own.subject, own.commands) == ("101", ("pct config 101",))
    assert nested.message.startswith("a part of CT 101")
    assert fix_problem(nested) == ""


def test_oom_kill_without_a_logged_cgroup_names_only_the_process() -> None:
    world = busy_host()
    set_kernel_log(world, oom_kill(60, "/qemu.slice/100.scope")[1])

    assert [finding.message for finding in kernel_findings(world)] == [
        "pve01 ran out of memory, and the kernel killed process kvm"
    ]


def test_a_failing_disk_is_one_finding_with_its_guests_and_consequences() -> None:
    world = busy_host()
    above = faults.MEDIUM_ERROR.replace("sdb", "dm-3")
    set_kernel_log(world, (200, faults.MEDIUM_ERROR), (200, above), (199, faults.EXT4_ERROR), (60, faults.HUNG_TASK))
    (finding,) = kernel_findings(world)

    assert finding.message == "the kernel on pve01 reported I/O errors on sdb"
    assert (finding.affected, finding.commands) == (("101",), ("smartctl -a /dev/sdb",))
    assert all(text in "\n".join(finding.evidence) for text in ("LAB-0B17", "EXT4-fs error", "txg_sync"))


def test_flood_of_kernel_errors_is_truncated_and_does_not_hide_an_earlier_fault() -> None:
    world = busy_host()
    flood = [(60, faults.MEDIUM_ERROR.replace("73519416", str(sector))) for sector in range(1, 5000)]
    set_kernel_log(world, (7200, faults.SOFT_LOCKUP), *flood)
    disk, lockup = kernel_findings(world)

    assert world["pve01"].overrides["kernel-log"][1].count("\n") == MAX_REPEATS + 1
    assert disk.evidence[0].startswith(f"at least {MAX_REPEATS} times, last 1m ago: critical medium error")
    assert lockup.code == "KRN-W-0009"


def test_a_hung_task_is_attributed_to_its_guest_unless_the_pid_was_reused() -> None:
    world = busy_host()
    set_kernel_log(world, (60, "INFO: task kvm:4194999 blocked for more than 122 seconds."))
    logged, found = world["pve01"].overrides["kernel-log"][1], []
    for name in ("kvm", "bash"):
        lines = (f"status:Name:\t{name}", "status:State:\tD (disk sleep)", "cgroup:0::/qemu.slice/100.scope")
        world["pve01"].overrides["kernel-log"] = (0, logged + "".join(f"/proc/4194999/{x}\n" for x in lines), "")
        found += kernel_findings(world)

    assert [finding.affected for finding in found] == [("100",), ()]
    assert "still blocked: kvm" in found[0].evidence


def test_a_journal_that_cannot_be_read_is_not_reported_as_healthy() -> None:
    world = busy_host()
    set_kernel_log(world, exit_status=1)

    assert [finding.message.partition(":")[0] for finding in kernel_findings(world)] == [
        "could not read journalctl -k on pve01"
    ]


@pytest.mark.parametrize("latency_ms", [0, 1], ids=["idle disks", "busy but fast disk"])
def test_io_pressure_without_a_slow_disk_gives_no_finding(latency_ms: int) -> None:
    world = busy_host()
    set_pressure(world, io=95, latency_ms=latency_ms)

    assert kernel_findings(world) == ()


def test_a_node_without_free_memory_is_blamed_instead_of_its_container_and_its_swap_disk() -> None:
    world = busy_host()
    set_pressure(world, memory=40, container=80, free_gib=1, io=60, latency_ms=400)

    assert [(finding.code, finding.affected) for finding in kernel_findings(world)] == [("KRN-W-0012", ("100", "101"))]


@pytest.mark.parametrize(
    ("message", "times", "expected"),
    [
        ("mpt3sas_cm2: SAS host is non-operational !!!!", 1, "I/O errors on mpt3sas_cm2"),
        (
            "Buffer I/O error on dev dm-3, logical block 604118, lost async page write",
            1,
            "I/O errors on dm-3 (rootfs of CT 101)",
        ),
        ("ata7.00: exception Emask 0x50 SAct 0x600 SErr 0x280900 action 0x6 frozen", 10, "I/O errors on ata7"),
        ("igc 0000:57:00.0 enp87s0: PCIe link lost, device now detached", 1, "enp87s0 of pve01 stopped transmitting"),
    ],
)
def test_a_failing_controller_port_volume_or_nic_is_named(message: str, times: int, expected: str) -> None:
    world = busy_host()
    set_kernel_log(world, *[(60, message)] * times)
    (finding,) = kernel_findings(world)

    assert finding.message.endswith(expected)
    assert fix_problem(finding) == ""
    assert not any("smartctl" in command for command in finding.commands)


def test_a_few_exceptions_on_each_sata_port_give_no_finding() -> None:
    world = busy_host()
    set_kernel_log(
        world, *[(60, f"ata{port}: exception Emask 0x10 SAct 0x0 SErr 0x10200 action 0xe") for port in (1, 2)] * 9
    )

    assert kernel_findings(world) == ()
