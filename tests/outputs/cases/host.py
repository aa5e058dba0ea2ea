"""Cases for systemd, the journal, the package tools and the BMC."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path
from unittest.mock import MagicMock, Mock

from pvefleet.engine import stopped_runs
from pvefleet.facts.guests.machine_states_program import UNITS, Probe
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.services import UNIT_STATES
from pvefleet.facts.host.upgrade import UPGRADE
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.quorum.memberships import EVIDENCE
from pvefleet.facts.storage.zfs import ZFS
from pvefleet.features.access.discovery import neighbours
from pvefleet.features.cluster_power.emergency.job import Job
from pvefleet.features.diagnosis.reboot_cause import sources as reboot_cause
from pvefleet.features.diagnosis.reboot_cause.report import Origin
from pvefleet.features.diagnosis.sources.boot_system import DKMS, ORDERING_CYCLES
from pvefleet.features.diagnosis.sources.kernel_log import KERNEL_LOG
from pvefleet.features.maintenance.sources.packages import BEFORE_UPGRADE, PACKAGE_CHANGES, PACKAGES
from pvefleet.features.recovery.guest_restore import progress
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode

FAILED = ProblemKind.FAILED


@reads(
    rows("debian-13/systemctl/states-healthy", {}),
    rows(
        "debian-13/systemctl/states-queued",
        {"pveproxy": "activating", "pvescheduler": "queued", "pve-ha-lrm": "queued"},
    ),
    rows(
        "debian-13/systemctl/states-restart-loop",
        {"pveproxy": "looping", "pvestatd": "failed", "pvescheduler": "inactive"},
    ),
    failing("debian-13/systemctl/states-no-bus", FAILED),
)
def units(node: ReplayNode) -> object:
    states = {
        name: "looping" if unit.is_looping(None) else "queued" if unit.is_queued else unit.active_state
        for name, unit in known(node.facts(UNIT_STATES)).items()
    }
    return {name: state for name, state in states.items() if state != "active"}


@reads(
    rows("debian-13/systemctl/timers", (0, ["pvefleet-blackbox.timer", "pvefleet-fallback.timer"])),
    empty("debian-13/systemctl/timers-none", (0, [])),
    failing("debian-13/systemctl/timers-no-bus", (1, [])),
)
def active_timers(node: ReplayNode) -> object:
    result = node.shell(stopped_runs._LIST_TIMERS)
    return result.exit, [line.partition(" ")[0] for line in result.text.splitlines()]


@reads(
    rows("debian-13/systemctl/guests-failed", True),
    empty("debian-13/systemctl/guests-not-found", False),
    failing("debian-13/systemctl/guests-no-bus", False),
)
def guests_unit_is_down(node: ReplayNode) -> object:
    node.write(f"{UNITS}/invocation:ssh.service")
    (node.root / "usr").mkdir()
    (node.root / "usr/bin").symlink_to(node.programs)
    return Probe(100, "", str(node.root)).is_unit_down()


@reads(
    rows("debian-13/timedatectl/not-synchronized", False),
    failing("debian-13/timedatectl/no-bus", FAILED),
)
def clock_is_synchronized(node: ReplayNode) -> object:
    return known(node.facts(HEALTH, "ntp").synchronised)


@reads(
    rows("debian-13/systemd-analyze/cycle", [{"a.service", "b-second.service"}]),
    empty("debian-13/systemd-analyze/no-cycle", []),
    failing("debian-13/systemd-analyze/masked", FAILED),
)
def ordering_cycles(node: ReplayNode) -> object:
    return [set(cycle.units) for cycle in known(node.facts(ORDERING_CYCLES))]


@reads(
    rows(
        "debian-13/journalctl/kernel-faults debian-13/journalctl/kernel-around-oom-kill",
        {("limit-oom-kill", "dd", 100), ("filesystem-error", "dm-5", None), ("io-error", "dm-5", None)},
    ),
    rows("debian-13/journalctl/kernel-pool-suspended", {("pool-suspended", "single", None)}),
    rows("debian-13/journalctl/kernel-healthy", set()),
    empty("debian-13/journalctl/kernel-none", set()),
    failing("debian-13/journalctl/kernel-denied", FAILED),
)
def kernel_faults(node: ReplayNode) -> object:
    return {(event.fault.type, event.fault.name, event.fault.vmid) for event in known(node.facts(KERNEL_LOG)).events}


@reads(
    rows("debian-13/journalctl/memberships", [(1798987373.26993, {1})]),
    empty("debian-13/journalctl/memberships-none debian-13/journalctl/everything", [(1798988605.118446, set())]),
    # The start of the journal must not pass for the time of the last change.
    failing("debian-13/journalctl/memberships-denied", FAILED),
)
def memberships(node: ReplayNode) -> object:
    return [(found.since, found.members) for found in known(node.facts(EVIDENCE, "memberships"))]


@reads(
    rows("debian-13/journalctl/corosync", (1798987371.49325,)),
    empty("debian-13/journalctl/corosync-none", ()),
    failing("debian-13/journalctl/corosync-denied", FAILED),
)
def corosync_starts(node: ReplayNode) -> object:
    return known(node.facts(HEALTH, "corosync-log").trouble).starts


@reads(
    rows("debian-13/journalctl/boots", [("098a4970", 1798987302.847861), ("b62667b5", 1798987429.614128)]),
    failing("debian-13/journalctl/boots-denied", FAILED),
)
def boots(node: ReplayNode) -> object:
    seen = node.answers(reboot_cause.BOOTS).read("boots", "journalctl", reboot_cause.parse_boots)
    return [(boot.id[:8], boot.first_entry) for boot in known(seen)]


@reads(
    rows("debian-13/journalctl/json", [("corosync", "[TOTEM ] A new membership (1.5) was formed. Members joined: 1")]),
    empty("debian-13/journalctl/json-none", []),
    failing("debian-13/journalctl/json-denied", FAILED),
)
def journal_search(node: ReplayNode) -> object:
    text = known(node.answers(reboot_cause.MEMBERSHIPS).read(reboot_cause.MEMBERSHIPS.name, "journalctl", str))
    events = reboot_cause.parse_journal(text, node=node.name, origin=Origin.JOURNAL, shift=0)
    return [(event.program, event.message) for event in events]


@reads(
    rows(
        "debian-13/ipmitool/events debian-13/ipmitool/clock",
        [
            "Temperature #0x30 | Upper Critical going high | Asserted",
            "Power Supply #0x51 | Power Supply AC lost | Asserted",
            "Watchdog2 Watchdog | Hard reset | Asserted",
            "Memory #0x53 | Uncorrectable ECC | Asserted",
        ],
    ),
    empty("debian-13/ipmitool/events-none debian-13/ipmitool/clock", []),
    failing("debian-13/ipmitool/events-no-device", FAILED),
)
def bmc_log(node: ReplayNode) -> object:
    node.write("/dev/ipmi0")
    answers = node.answers(reboot_cause.LOCAL_BMC)
    log, _ = known(answers.read(reboot_cause.LOCAL_BMC.name, "ipmitool", reboot_cause.parse_local_bmc))
    assert all(0 <= log.clock - event.at < 60 for event in log.events)
    return [event.message for event in log.events]


@reads(failing("debian-13/ipmitool/lan-unsupported", ""))
def bmc_address(node: ReplayNode) -> object:
    return neighbours._bmc(node.answers(*(source for source in neighbours.SOURCES if source.name == "bmc")))


@reads(
    rows("debian-13/dpkg-query/states", ("failing",)),
    empty("debian-13/dpkg-query/states-none", ()),
    failing("debian-13/dpkg-query/states-damaged", FAILED),
)
def half_installed_packages(node: ReplayNode) -> object:
    return known(node.facts(PACKAGES)).half_done


@reads(
    rows(
        "debian-13/dpkg-query/list",
        {
            "failing": "2.0",
            "libknet1t64:amd64": "1.31-pve1",
            "libpve-storage-perl": "9.1.7",
            "proxmox-kernel-6.17.13-12-pve-signed-with-a-long-name": "1:6.17.13-12~bpo13+pve1",
            "qm": "1",
        },
    ),
    failing("debian-13/dpkg-query/list-damaged", FAILED),
)
def installed_packages(node: ReplayNode) -> object:
    node.write(BEFORE_UPGRADE, "1\n")
    return {change.name: change.new for change in known(node.facts(PACKAGE_CHANGES)).changes}


@reads(rows("debian-13/dpkg-query/version", "9.1.7"), failing("debian-13/dpkg-query/version-missing", FAILED))
def storage_library_version(node: ReplayNode) -> object:
    return known(node.facts(ZFS, "storage-version").version)


@reads(
    rows(
        "debian-13/apt-get/three-upgrades",
        {"iputils-ping": "3:20240905-3", "busybox-static": "1:1.37.0-6+b9", "mdadm": "4.4-11+deb13u1"},
    ),
    empty("debian-13/apt-get/up-to-date", {}),
    failing("debian-13/apt-get/damaged", FAILED),
)
def upgrade(node: ReplayNode) -> object:
    return {change.name: change.new for change in known(node.facts(UPGRADE)).installs}


@reads(
    rows(
        "debian-13/dkms/modules",
        [("i915-sriov-dkms", "6.14.8-2-pve"), ("r8125", "6.14.8-2-pve"), ("r8125", "6.17.13-12-pve")],
    ),
    empty("debian-13/dkms/none", []),
    # dkms prints an error, but exits with 0.
    failing("debian-13/dkms/source-removed", ProblemKind.NOT_UNDERSTOOD),
)
def dkms_modules(node: ReplayNode) -> object:
    return [(module.name, module.kernel) for module in known(node.facts(DKMS))]


@reads(
    rows("debian-13/systemctl/lrm-enabled", True),
    rows("debian-13/systemctl/lrm-disabled", False),
    failing("debian-13/systemctl/lrm-not-found", True),
)
def shutdown_records_that_it_disarmed_ha(node: ReplayNode) -> object:
    def start(*argv: str) -> Mock:
        result = node.run(argv)
        return Mock(result=lambda: (result.exit, result.text))

    job = MagicMock(_start=start, _stop_lrm=Mock(side_effect=InterruptedError))
    with suppress(InterruptedError):
        list(Job._stop_ha_services(job))
    return job._state.update.called


def _report_progress(node: ReplayNode, archive: Path) -> str:
    one_round = 'rounds=; sleep() { [ -z "$rounds" ] && rounds=1; }; report_progress "$@"'
    return node.shell(progress.SHELL_FUNCTIONS + one_round, str(archive), "1000").text.partition(", duration")[0]


@reads(rows("", "progress 25% (read 250 bytes", real=("pgrep",)))
def restore_progress(node: ReplayNode) -> object:
    archive = node.write(f"/vzdump-lxc-{os.getpid()}.tar.gz", "0" * 1000)
    with archive.open("rb", buffering=0) as file:
        file.seek(250)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.DEVNULL}
        with subprocess.Popen(["gzip"], pass_fds=[file.fileno()], **pipes):
            return _report_progress(node, archive)


@reads(empty("", "", real=("pgrep",)))
def restore_progress_without_a_reader(node: ReplayNode) -> object:
    return _report_progress(node, node.write(f"/vzdump-lxc-{os.getpid()}.tar.gz"))
