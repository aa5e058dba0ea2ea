"""The restore test's program on a simulated node: isolation, results, and cleanup after a kill at any point."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from pvefleet.features.guests.backup.restore_tests import marker
from pvefleet.features.recovery.guest_restore.trial_config import TrialPlan, has_guest_agent, isolated_config
from pvefleet.features.recovery.guest_restore.trial_host_program import Host, StepFailed, TrialState
from pvefleet.features.recovery.guest_restore.trial_program import LOCK, main
from tests.support.durability import record_syncs
from tests.support.in_memory.process import Killed

MARKER = marker(1000101, "abc123")
PLAN = TrialPlan(
    "abc123", 101, "qemu", 1000101, "pve01", "nas:backup/a.zst", "tank", MARKER, ("uuid=1",), ("scsi0",), 2**30, 30
)
OWN, ORIGINAL = "tank:vm-1000101-disk-0", "tank:vm-101-disk-1"
VM = f"""\
agent: enabled=1,fstrim_cloned_disks=1
args: -drive file=/dev/sdb
boot: order=net0;scsi0;ide2
efidisk0: {ORIGINAL},size=1M
future0: device=/dev/new
hookscript: local:snippets/hook.sh
hostpci0: 0000:01:00
hugepages: 1024
ide2: local:iso/debian.iso,media=cdrom
ivshmem: size=32,name=production
memory: 512
net0: virtio=BC:24:11:00:00:01,bridge=vmbr0
onboot: 1
parallel0: /dev/parport0
protection: 1
scsi0: {OWN},size=8G
scsi1: /dev/disk/by-id/ata-production
serial0: /dev/ttyS0
startup: order=1
tags: prod
usb0: host=1-2
virtiofs0: share
"""
ISOLATED_VM = f"""\
#{MARKER}
agent: enabled=1,fstrim_cloned_disks=1
memory: 512
scsi0: {OWN},size=8G
serial0: socket
boot: order=scsi0
tags: restore-test
"""


@dataclass
class Proxmox:
    """What the native commands act on. *kill_at* counts the points before, within and after each command."""

    now: float = 1_800_000_000.0
    volumes: set[str] = field(default_factory=lambda: {ORIGINAL})
    running: bool = False
    agent_answers: bool = True
    archive_is_truncated: bool = False
    archive_is_damaged: bool = False
    free_memory: int = 2**32
    kill_at: int | None = None
    points: int = 0
    backup_config: str = VM
    crashes: bool = False
    commands: list[str] = field(default_factory=list)
    started_with: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class FakeHost(Host):
    pve: Proxmox = field(default_factory=Proxmox)

    @property
    def config(self) -> Path:
        return self.config_file(PLAN)

    @property
    def tests(self) -> list[dict[str, Any]]:
        return json.loads((self.records / "101.json").read_text())["tests"]

    def now(self) -> float:
        return self.pve.now

    def monotonic(self) -> float:
        return self.pve.now

    def pause(self, seconds: float) -> None:
        self.pve.now += seconds

    def free_memory(self) -> int:
        return self.pve.free_memory

    def owner(self, vmid: int) -> str:
        return "pve01" if self.config.exists() else ""

    def arm(self) -> None:
        self.folder.mkdir(parents=True)
        self.save(TrialState(replace(PLAN, verify=True)))
        os.utime(self.state_file, (self.now(), self.now()))

    def write_config(self, text: str) -> None:
        self.config.write_text(text)
        os.utime(self.config, (self.now(), self.now()))

    def point(self) -> None:
        self.pve.points += 1
        if self.pve.points - 1 == self.pve.kill_at:
            raise Killed

    def run(
        self,
        argv: Sequence[str],
        timeout: float,
        state: TrialState | None = None,
        *,
        follow: bool = False,
        name: str = "",
    ) -> str:
        self.point()
        if state is not None:
            state.alive_at = self.now()
            self.save(state)
        output = self.native(list(argv))
        self.point()
        return output

    def native(self, argv: list[str]) -> str:
        pve = self.pve
        pve.commands.append(" ".join(argv))
        match argv:
            case ["perl", *_, "tank", vmid]:
                return "".join(f"{name}\n" for name in pve.volumes if f"-{vmid}-" in name)
            case ["pvesm", "path", "nas:backup/a.zst"]:
                return "perl: warning: Setting locale failed.\n/nas/a.zst"
            case ["zstd", "-q", "-t", "/nas/a.zst"] if pve.archive_is_truncated:
                raise StepFailed("premature end")
            case ["pvesm", "free", volume]:
                pve.volumes.remove(volume)
            case ["qm", "create", _, *options]:
                self.restore(dict(zip(options[::2], options[1::2], strict=True)))
            case ["qm", "start", _]:
                pve.started_with.append(self.config.read_text())
                pve.running = not pve.crashes
            case ["qm", "status", _]:
                return f"status: {'running' if pve.running else 'stopped'}"
            case ["qm", "guest", "cmd", _, "ping"] if not pve.agent_answers:
                raise StepFailed("QEMU guest agent is not running")
            case ["qm", "stop", _]:
                pve.running = False
            case ["qm", "destroy", _]:
                text = self.config.read_text()
                assert not any((pve.running, "lock:" in text, "protection: 1" in text))
                # Stricter than Proxmox VE, which spares the volumes of other guests.
                pve.volumes -= {volume for volume in pve.volumes if volume in text}
                self.write_config("lock: destroyed\n")
                self.point()
                self.config.unlink()
        return ""

    def restore(self, options: dict[str, str]) -> None:
        for placeholder in ("lock: create\n", "memory: 128\n"):
            self.write_config(placeholder)
            self.point()
        if self.pve.archive_is_damaged:
            raise StepFailed("qm create failed: Decoding error")
        self.pve.volumes.add(OWN)
        self.point()
        self.pause(40)
        overrides = {key: options[f"--{key}"] for key in ("onboot", "protection", "lock", "tags")}
        merged = dict(line.split(": ") for line in self.pve.backup_config.splitlines()) | overrides
        self.write_config(f"#{options['--description']}\n" + "".join(f"{key}: {merged[key]}\n" for key in merged))


def armed_host(root: Path, **settings: Any) -> FakeHost:
    host = FakeHost(root / "state", root / "etc/pve/records", "unit", root, Proxmox(**settings))
    host.config.parent.mkdir(parents=True)
    host.arm()
    return host


def killed_host(root: Path, when: str) -> FakeHost:
    """Return a node on which the test was killed as soon as the configuration contained *when* and a volume existed."""
    for point in count():
        host = armed_host(root / str(point), kill_at=point)
        with pytest.raises(Killed):
            main(host, "test", PLAN.token)
        if host.config.exists() and when in host.config.read_text() and OWN in host.pve.volumes:
            return host
    raise AssertionError


def is_clean(host: FakeHost) -> bool:
    return not (host.config.exists() or host.folder.exists() or host.pve.running) and host.pve.volumes == {ORIGINAL}


def test_passed_restore_test_starts_only_the_isolated_guest_and_records_the_time(tmp_path: Path) -> None:
    host = armed_host(tmp_path)

    assert main(host, "test", PLAN.token) == 0

    (test,) = host.tests
    assert host.pve.started_with == [ISOLATED_VM]
    assert (test["outcome"], test["seconds"], test["agent_seconds"], test["identity"]) == ("passed", 40, 0, ["uuid=1"])
    assert is_clean(host)


def test_restore_test_strips_a_containers_bind_mounts_devices_nics_and_raw_lxc_options_except_idmap() -> None:
    config = (
        "dev0: /dev/dri/card0\nhostname: ct\nmp0: /srv/data,mp=/data\nmp1: mp=/db,volume=tank:subvol-1000101-disk-1\n"
        "net0: name=eth0,bridge=vmbr0\nrootfs: tank:subvol-1000101-disk-0,size=8G\nunprivileged: 1\n"
        "lxc.idmap: u 0 100000 65536\nlxc.mount.entry: /srv srv none bind\nlxc.net.0.type = none\nlxc.idmap: g 0 1 1\n"
        "\n[pve:pending]\nmemory: 1\n"
    )
    volumes = {"tank:subvol-1000101-disk-0", "tank:subvol-1000101-disk-1"}

    isolated = isolated_config(config, replace(PLAN, type="lxc"), volumes)

    keys = [line.partition(":")[0] for line in isolated.splitlines()[1:]]
    assert keys == ["hostname", "mp1", "rootfs", "unprivileged", "lxc.idmap", "lxc.idmap", "tags"]


@pytest.mark.parametrize(
    ("value", "enabled"), [("1", True), ("type=isa,enabled=1", True), ("0,fstrim_cloned_disks=1", False)]
)
def test_restore_test_requires_the_guest_agent_only_if_it_is_enabled(value: str, enabled: bool) -> None:
    assert has_guest_agent(f"agent: {value}\n") is enabled


@pytest.mark.parametrize(
    ("settings", "outcome", "reason", "starts"),
    [
        ({"agent_answers": False}, "failed", "guest agent did not answer in 30 s", 1),
        ({"agent_answers": False, "crashes": True}, "failed", "did not keep running", 1),
        ({"backup_config": f"scsi0: {OWN}\n", "crashes": True}, "failed", "did not keep running", 1),
        ({"backup_config": f"scsi0: {ORIGINAL}\nscsi1: {OWN}\n"}, "failed", "no volume for scsi0", 0),
        ({"archive_is_damaged": True}, "failed", "Decoding error", 0),
        ({"free_memory": 2**29}, "aborted", "needs 1.0 GiB of free memory", 0),
    ],
)
def test_restore_test_that_does_not_pass_is_recorded_and_its_guest_is_removed(
    tmp_path: Path, settings: dict[str, Any], outcome: str, reason: str, starts: int
) -> None:
    host = armed_host(tmp_path, **settings)

    main(host, "test", PLAN.token)

    assert (host.tests[-1]["outcome"], len(host.pve.started_with)) == (outcome, starts)
    assert reason in host.tests[-1]["reason"]
    assert is_clean(host)


def test_restore_test_of_a_truncated_archive_is_recorded_as_failed_and_leaves_no_guest(tmp_path: Path) -> None:
    host = armed_host(tmp_path, archive_is_truncated=True)

    main(host, "test", PLAN.token)

    (test,) = host.tests
    assert (test["outcome"], test["reason"]) == ("failed", "the archive is damaged or unreadable: premature end")
    assert is_clean(host)


def test_restore_test_record_keeps_the_newest_test_of_each_outcome(tmp_path: Path) -> None:
    host = armed_host(tmp_path)
    for answers in (False, True, False):
        host.pve.agent_answers = answers
        main(host, "test", PLAN.token)
        host.arm()

    assert [test["outcome"] for test in host.tests] == ["passed", "failed"]


def test_restore_test_record_keeps_separate_results_for_two_guests_with_the_same_vmid(tmp_path: Path) -> None:
    host = armed_host(tmp_path)
    for identity in ("uuid=1", "uuid=2", "uuid=1"):
        host.save(TrialState(replace(PLAN, identity=(identity,))))
        main(host, "test", PLAN.token)
        host.arm()

    assert [test["identity"] for test in host.tests] == [["uuid=2"], ["uuid=1"]]


@pytest.mark.slow
def test_cleanup_timer_removes_the_test_guest_after_a_restore_test_is_killed_at_any_point(tmp_path: Path) -> None:
    for point in count():
        host = armed_host(tmp_path / str(point), kill_at=point)
        with suppress(Killed):
            main(host, "test", PLAN.token)
            break
        left = host.config.read_text() if host.config.exists() else ""
        assert "onboot: 1" not in left
        assert "net0" not in left or "lock: create" in left
        host.pause(86400)

        main(host, "cleanup")

        assert is_clean(host), point
        assert not left or host.tests[-1]["outcome"] in ("aborted", "passed")
    assert point > 20


def test_cleanup_timer_does_nothing_while_the_restore_test_runs_or_is_about_to_start(tmp_path: Path) -> None:
    waiting, running = armed_host(tmp_path), killed_host(tmp_path, MARKER)
    running.pause(86400)

    main(waiting, "cleanup")
    with running.lock(LOCK, 0):
        main(running, "cleanup")

    assert waiting.state_file.exists()
    assert running.config.exists()


@pytest.mark.parametrize(
    "config",
    [f"memory: 512\nscsi0: {OWN}\n", f"#{marker(1000101, 'def456')}\nscsi0: {OWN}\n", "memory: 128\n"],
    ids=["no marker", "marker of another run", "later placeholder"],
)
def test_cleanup_timer_spares_a_guest_that_is_not_from_its_run_and_removes_itself(tmp_path: Path, config: str) -> None:
    host = killed_host(tmp_path, MARKER)
    host.pause(600)
    host.write_config(config)

    main(host, "cleanup")

    assert (host.config.read_text(), OWN in host.pve.volumes, host.folder.exists()) == (config, True, False)
    assert "does not carry the marker" in host.tests[-1]["leftover"]


def test_cleanup_timer_waits_for_a_native_restore_that_outlives_the_killed_restore_test(tmp_path: Path) -> None:
    host = killed_host(tmp_path, "memory: 128")

    with host.config_lock(PLAN):
        main(host, "cleanup")
    problem = json.loads(host.state_file.read_text())["problem"]
    main(host, "cleanup")

    assert "task is still working" in problem
    assert is_clean(host)


def test_cleanup_timer_waits_for_a_backup_of_the_restore_test_guest(tmp_path: Path) -> None:
    host = killed_host(tmp_path, "serial0: socket")
    host.write_config(f"{ISOLATED_VM}lock: backup\n")

    main(host, "cleanup")

    assert host.config.exists()
    assert json.loads(host.state_file.read_text())["problem"] == "test guest 1000101 is locked (backup)"


def test_restore_test_aborts_and_keeps_existing_volumes_that_already_use_its_spare_vmid(tmp_path: Path) -> None:
    host = armed_host(tmp_path, volumes={OWN})

    main(host, "test", PLAN.token)

    assert (host.tests[-1]["outcome"], host.pve.volumes, host.config.exists()) == ("aborted", {OWN}, False)


@pytest.mark.parametrize("problem", ["another run", "already started", "not armed", "locked"])
def test_restore_test_runs_only_once_and_only_for_the_run_that_armed_it(tmp_path: Path, problem: str) -> None:
    host = armed_host(tmp_path)
    host.save(TrialState(PLAN, started=problem == "already started"))
    if problem == "not armed":
        host.state_file.unlink()

    with host.lock(LOCK if problem == "locked" else "run/unrelated", 0):
        assert main(host, "test", "other" if problem == "another run" else PLAN.token) == 1

    assert not any(command.startswith("qm") for command in host.pve.commands)


def test_restore_test_aborts_and_leaves_alone_a_guest_that_has_taken_its_spare_vmid(tmp_path: Path) -> None:
    host = armed_host(tmp_path)
    host.write_config("lock: create\n")

    main(host, "test", PLAN.token)

    assert (host.tests[-1]["outcome"], host.config.read_text()) == ("aborted", "lock: create\n")


def test_restore_test_neither_changes_nor_starts_a_guest_that_lacks_the_test_marker(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = armed_host(tmp_path)
    monkeypatch.setattr(FakeHost, "restore", lambda *_: host.write_config(VM))

    main(host, "test", PLAN.token)

    assert (host.config.read_text(), host.pve.started_with) == (VM, [])


@pytest.mark.parametrize("failing", ["perl", "pvesm"])
def test_unreadable_storage_aborts_the_restore_test(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    host, native = armed_host(tmp_path), FakeHost.native

    def run(host: FakeHost, argv: list[str]) -> str:
        if argv[0] == failing:
            raise StepFailed("storage is not online")
        return native(host, argv)

    monkeypatch.setattr(FakeHost, "native", run)
    main(host, "test", PLAN.token)

    assert host.tests[-1]["outcome"] == "aborted"
    assert is_clean(host)


def test_restore_test_restores_nothing_if_the_state_file_for_its_cleanup_timer_cannot_be_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = armed_host(tmp_path)
    (host.folder / "state.new").mkdir()
    # The real heartbeat ignores a failure to save the state.
    monkeypatch.setattr(FakeHost, "run", lambda host, argv, *_, **__: host.native(list(argv)))

    main(host, "test", PLAN.token)

    assert not any(command.startswith("qm") for command in host.pve.commands)


def test_restore_test_sets_the_maximum_oom_score_on_the_test_vm(tmp_path: Path) -> None:
    host = armed_host(tmp_path)
    for directory in ("run/qemu-server", "proc/50"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / f"run/qemu-server/{PLAN.test_id}.pid").write_text("50\n")

    main(host, "test", PLAN.token)

    assert (tmp_path / "proc/50/oom_score_adj").read_text() == "1000"


def test_restore_test_waits_the_full_timeout_for_the_guest_agent(tmp_path: Path) -> None:
    host = armed_host(tmp_path, agent_answers=False)

    main(host, "test", PLAN.token)

    assert host.pve.commands.count(f"qm guest cmd {PLAN.test_id} ping") > PLAN.agent_timeout


def test_restore_test_cleanup_unmounts_a_half_restored_guest_before_freeing_its_volumes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = killed_host(tmp_path, "memory: 128")
    mount = host.root / f"var/lib/lxc/{PLAN.test_id}/rootfs"
    monkeypatch.setattr("os.path.ismount", lambda path: path == mount)

    main(host, "cleanup")

    assert host.pve.commands.index(f"umount -R {mount}") < host.pve.commands.index(f"pvesm free {OWN}")


def test_finished_restore_test_removes_its_cleanup_timer(tmp_path: Path) -> None:
    host, units = armed_host(tmp_path), tmp_path / "etc/systemd/system"
    units.mkdir(parents=True)
    for name in ("unit.timer", "unit.service", "other.service"):
        (units / name).touch()

    main(host, "test", PLAN.token)

    assert [unit.name for unit in units.iterdir()] == ["other.service"]
    assert host.pve.commands[-2:] == ["systemctl disable --now unit.timer", "systemctl daemon-reload"]


def test_restore_test_command_replaces_a_containers_nic_with_one_that_has_no_mac_address() -> None:
    assert "--net3 name=eth3 " in " ".join(replace(PLAN, type="lxc", network_devices=("net3",)).restore_argv)


@pytest.mark.parametrize(("display", "is_kept"), [("serial0", True), ("virtio-gl,memory=64", False)])
def test_restore_test_keeps_the_vga_setting_unless_it_uses_the_gpu_of_the_node(display: str, is_kept: bool) -> None:
    assert (display in isolated_config(f"vga: {display}\n", PLAN, ())) is is_kept


def test_restore_test_treats_a_vmid_as_free_only_if_pmxcfs_confirms_it(tmp_path: Path) -> None:
    host = Host(tmp_path, tmp_path, "unit", tmp_path)
    (tmp_path / "etc/pve").mkdir(parents=True)
    with pytest.raises(FileNotFoundError):
        host.owner(101)

    (tmp_path / "etc/pve/.vmlist").write_text('{"ids": {"101": {"node": "pve02"}}}')

    assert (host.owner(101), host.owner(102)) == ("pve02", "")


def test_restore_test_stores_a_durable_heartbeat_while_a_command_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, state = armed_host(tmp_path), TrialState(PLAN)
    (tmp_path / "run").mkdir()
    monkeypatch.setattr("subprocess.Popen", Mock(return_value=Mock(poll=Mock(side_effect=[None, 0]), returncode=0)))
    synced = record_syncs(monkeypatch)

    Host.run(host, ("true",), 60, state)

    assert (state.alive_at, synced) == (host.now(), [f"{state.line}\n".encode(), ["state.json"]])


def test_restore_test_of_a_vm_without_a_guest_agent_fails_if_the_vm_crashes_soon_after_its_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = armed_host(tmp_path, backup_config=f"scsi0: {OWN}\n")
    monkeypatch.setattr(FakeHost, "pause", lambda *_: setattr(host.pve, "running", False))

    main(host, "test", PLAN.token)

    assert host.tests[-1]["reason"] == "the test guest did not keep running; its status is stopped"
