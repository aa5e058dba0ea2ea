"""The shell text of the sources for disks and pools: which programs it starts, and which it must not start."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.probes import exec_unless_stuck, split_probes, with_probes
from pvefleet.facts.sources import Answer, Answers, Source
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES, MappedDevices, RaidArray, ThinPool
from pvefleet.features.diagnosis.sources.disks import DISKS, Disk
from pvefleet.features.diagnosis.sources.iscsi_sessions import ISCSI_SESSIONS
from pvefleet.features.diagnosis.sources.pool_health import POOL_ERRORS, POOL_STATES, parse_pool_states
from pvefleet.features.diagnosis.sources.raid_arrays import RAID_ARRAYS
from tests.support.disk_faults import ata_smart_output, mirror_status
from tests.support.fake_host import FakeHost
from tests.support.waiting import HANG_TIMEOUT_SECONDS, wait_until


@pytest.fixture
def host(tmp_path: Path) -> FakeHost:
    return FakeHost(tmp_path)


def add_pools(host: FakeHost, states: dict[str, str]) -> None:
    for pool, state in states.items():
        host.write(f"/proc/spl/kstat/zfs/{pool}/state", f"{state}\n")
    host.program("zpool", f"cat {host.write('status', mirror_status('REMOVED      0     0     0'))}")
    host.program("dmesg", "echo '[9.1] zio pool=usb vdev=/dev/sdx1 error=5 type=2 offset=4096 size=4096 flags=1'")


def test_cluster_status_starts_no_program_for_healthy_pools(host: FakeHost) -> None:
    add_pools(host, {"rpool": "ONLINE", "my pool": "ONLINE", "$import": "UNAVAIL", "new": "TRANSITIONING"})

    states, _ = parse_pool_states(host.run(*POOL_STATES.sources))

    assert states.value == {"my pool": "ONLINE", "rpool": "ONLINE"}
    assert host.calls == []


@pytest.mark.clocked
def test_zpool_never_runs_for_a_suspended_pool(host: FakeHost) -> None:
    add_pools(host, {"rpool": "DEGRADED", "tank": "ONLINE", "usb": "SUSPENDED"})

    _, details = parse_pool_states(host.run(*POOL_STATES.sources, *POOL_ERRORS.sources))

    assert host.calls == ["dmesg ", "zpool status -p rpool", "zpool status -p tank"]
    assert details.or_none is not None
    assert details.value.failed_devices == {"usb": ("/dev/sdx1",)}
    assert details.value.statuses["rpool"].or_none is not None


def add_disk(host: FakeHost, name: str, bus: str, vendor: str, model: str = "HDD", power: str = "active") -> None:
    files = {"state": "running", "vendor": f"{vendor:8}", "model": model, "power/runtime_status": power}
    for file, text in files.items():
        host.write(f"/sys/devices/{bus}/block/{name}/device/{file}", f"{text}\n")
    host.write(f"/dev/{name}", "")
    (host.root / "sys/block").mkdir(exist_ok=True)
    (host.root / "sys/block" / name).symlink_to(host.root / f"sys/devices/{bus}/block/{name}")


@pytest.mark.clocked
def test_smartctl_runs_only_for_physical_disks_and_cannot_wake_them(host: FakeHost) -> None:
    add_disk(host, "sda", "ata1/host0", "ATA")
    add_disk(host, "sdb", "host1/port-1:0/end_device-1:0", "SEAGATE")
    add_disk(host, "nvme0n1", "nvme/nvme0", "")
    add_disk(host, "sdc", "ata2/host2", "ATA", power="suspended")
    add_disk(host, "sdd", "ata3/host3", "ATA", "QEMU HARDDISK")
    add_disk(host, "sde", "host4", "DELL", "PERC H730P")
    add_disk(host, "sdf", "usb2/2-1/host5", "ATA")
    add_disk(host, "sdg", "host6/session1/target6:0:0", "ATA")
    add_disk(host, "zd0", "virtual", "ATA")
    host.program("smartctl", f"echo '{ata_smart_output()}'")

    disks = DISKS.parse(host.run(*DISKS.sources)).value or ()

    queried = (("nvme", "nvme0n1"), ("sat -i -l selftest", "sda"), ("scsi", "sdb"))
    assert host.calls == [f"smartctl -j -H -A -n standby -d {type_} {host.root}/dev/{name}" for type_, name in queried]
    assert [disk.name for disk in disks if disk.smart and disk.smart.value] == ["sda", "sdb", "nvme0n1"]
    assert {disk.name: disk.skipped for disk in disks if disk.skipped} == {"sdc": "asleep", "sde": "raid", "sdf": "usb"}


def test_disks_are_not_queried_without_smartctl(host: FakeHost) -> None:
    add_disk(host, "sda", "ata1/host0", "ATA")

    assert DISKS.parse(host.run(*DISKS.sources)).value == (Disk("sda", ("running",), None, "no-smartctl"),)


def test_the_disks_of_a_containers_host_are_not_queried(host: FakeHost) -> None:
    add_disk(host, "sda", "ata1/host0", "ATA")
    (host.root / "dev/sda").unlink()

    assert DISKS.parse(host.run(*DISKS.sources)).value == (Disk("sda", ("running",), None),)


@pytest.mark.parametrize("states", [("dead",), ("live", "deleting (no IO)"), ()], ids=str)
def test_a_multipath_nvme_namespace_has_the_states_of_its_controllers(host: FakeHost, states: tuple[str, ...]) -> None:
    subsystem = "virtual/nvme-subsystem/nvme-subsys0"
    add_disk(host, "nvme0n1", subsystem, "")
    device = f"sys/devices/{subsystem}/block/nvme0n1/device"
    (host.root / device / "state").unlink()
    for number, state in enumerate(states):
        host.write(f"{device}/nvme{number}/state", f"{state}\n")
        host.write(f"{device}/nvme{number}/transport", "tcp\n")

    assert DISKS.parse(host.run(*DISKS.sources)).value == (Disk("nvme0n1", states or ("removed",), None),)


@pytest.mark.clocked
def test_smartctl_does_not_query_an_idle_hard_disk_again_until_it_has_io(host: FakeHost) -> None:
    add_disk(host, "sda", "ata1/host0", "ATA")
    host.write("/sys/block/sda/queue/rotational", "1\n")
    polls = []
    for reads, output in (
        (1, "{}"),
        (1, ata_smart_output(pending=8)),
        (1, ata_smart_output()),
        (2, ata_smart_output()),
    ):
        host.write("/sys/block/sda/stat", f"     {reads}     0    8\n")
        host.program("smartctl", f"echo '{output}'")
        (disk,) = DISKS.parse(host.run(*DISKS.sources)).value or ()
        polls.append((len(host.calls), disk.smart and disk.smart.value and disk.smart.value.pending_sectors))

    assert polls == [(1, 0), (2, 8), (2, 8), (3, 0)]


@pytest.mark.clocked
def test_stuck_probe_in_a_source_does_not_hide_the_output_of_other_probes(host: FakeHost) -> None:
    source = Source(
        "test",
        with_probes("test", 2, f"probe stuck sleep {HANG_TIMEOUT_SECONDS}\nprobe well echo answer"),
        HANG_TIMEOUT_SECONDS,
    )

    probes = split_probes(host.run(source).by_name["test"].stdout.decode())

    assert probes.read("stuck", "sleep", str).kind is ProblemKind.TIMED_OUT
    assert probes.read("well", "echo", str).value == "answer\n"


@pytest.mark.parametrize(("timeout", "status", "calls"), [(0, 124, 1), (3600, 0, 2)], ids=["stuck", "concurrent"])
def test_a_command_is_not_started_while_the_last_one_has_outlived_its_timeout(
    host: FakeHost, timeout: int, status: int, calls: int
) -> None:
    host.program("zfs", f'[ "$1" != hang ] || exec sleep {HANG_TIMEOUT_SECONDS}')
    first, later = (Source("zfs", exec_unless_stuck("zfs", timeout, f"zfs {verb}"), 1) for verb in ("hang", "list"))

    with subprocess.Popen(["/bin/sh", "-c", host.shell(first)]) as process:
        try:
            assert wait_until(lambda: bool(host.calls), HANG_TIMEOUT_SECONDS)
            assert (host.run(later).by_name["zfs"].exit, len(host.calls)) == (status, calls)
        finally:
            process.kill()

    assert host.run(later).by_name["zfs"].exit == 0


def test_mdstat_thin_pool_and_iscsi_output_of_a_real_kernel_is_parsed() -> None:
    """The output was captured from these sources in a VM with Linux 6.1, LVM 2.03.16 and open-iscsi 2.1.8."""
    captured = {
        "mdstat": "Personalities : [raid1] \nmd0 : active raid1 loop1[1](F) loop0[0]\n"
        "      8192 blocks super 1.2 [2/1] [U_]\n      \nunused devices: <none>\n",
        "dm-status": "disk 8:48 sdd\nvm--data-data: 0 32768 linear \nvm--data-data-tpool: 0 32768 thin-pool 1 114/1024 "
        "256/256 - out_of_data_space discard_passdown queue_if_no_space - 256 \n"
        "vm--data-vm--100--disk--0: 0 131072 thin 32768 32767\n",
        "iscsi-sessions": "FREE iqn.2003-01.org.example:san 127.0.0.2 sde\n",
    }
    answers = Answers({name: Answer(0, text.encode(), b"") for name, text in captured.items()}, 0, 0)

    assert RAID_ARRAYS.parse(answers).value == (RaidArray("md0", "raid1", ("loop0", "loop1"), ("loop1",), 2, 1, ""),)
    pool = ThinPool("vm-data", "data", "out_of_data_space", 1.0, 114 / 1024)
    assert MAPPED_DEVICES.parse(answers).value == MappedDevices((pool,), ())
    assert [(session.state, session.disks) for session in ISCSI_SESSIONS.parse(answers).value or ()] == [
        ("FREE", ("sde",))
    ]
