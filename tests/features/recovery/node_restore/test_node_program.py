"""The stages of the program that restores a node. It acts on a directory, and its commands are only recorded."""

from __future__ import annotations

import base64
import fcntl
import io
import json
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import Mock

import pytest

from pvefleet.features.recovery.node_restore import node_program
from pvefleet.features.recovery.node_restore.node_program import DIRECTORY, Restore, run_program
from tests.support.database_stage import files_in
from tests.support.durability import record_syncs

DATABASE, INTERFACES = "var/lib/pve-cluster/config.db", "etc/network/interfaces"
GUEST, REPLACED = "nodes/pve02/qemu-server/100.conf", f"{DIRECTORY}/replaced/first"
STOP_TIMER, RELOAD = "systemctl stop pvefleet-restore-revert.timer", "timeout 60 ifreload -a"


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def group(*paths: str) -> dict[str, tuple[str, int]]:
    return dict.fromkeys(paths, (encoded("restored"), 0o640))


@dataclass
class Node:
    """A fresh installation. A command that contains a key of *errors* fails with that output."""

    root: Path
    commands: list[str] = field(default_factory=list)
    errors: dict[str, str] = field(default_factory=dict)

    @property
    def program(self) -> Restore:
        """A new process, which knows only what earlier stages have stored."""
        return Restore(self.root, self.run)

    def run(self, *argv: str) -> tuple[int, str]:
        self.commands.append(command := " ".join(argv))
        return next(((1, output) for text, output in self.errors.items() if text in command), (0, ""))

    def stage(self, **changes: object) -> None:
        payload = {"attempt": "first", "program": "source", "name": "pve02", "origin": "origin", "version": 9, "now": 1}
        groups = {key: {} for key in ("files", "review", "units", "hosts", "corosync", "pve")}
        lists = {key: [] for key in ("lasting", "pools", "fstab", "keep_own")}
        self.program.stage(json.dumps({**payload, **groups, **lists, "qdevice": False, **changes}).encode())

    def write(self, path: str, text: str) -> None:
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def read(self, path: str) -> str | None:
        return (self.root / path).read_text() if (self.root / path).exists() else None


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Node:
    monkeypatch.setattr("socket.gethostname", lambda: "pve02")
    node = Node(tmp_path)
    for path in (DATABASE, INTERFACES):
        node.write(path, "fresh")
    node.write("root/.ssh/authorized_keys", "login key\n")
    return node


def test_node_restore_join_inhibits_guest_services_restarts_the_cluster_stack_and_keeps_the_ssh_key(node: Node) -> None:
    node.stage(corosync=group("etc/corosync/corosync.conf"), qdevice=True)
    node.errors = {"qdevice": "not installed"}

    node.program.join()

    assert node.commands == [
        "systemctl daemon-reload",
        "systemctl stop pvescheduler pve-ha-lrm pve-ha-crm",
        "systemctl stop pve-cluster corosync",
        "systemctl reset-failed pve-cluster corosync",
        "systemctl start pve-cluster",
        "systemctl start corosync",
        "systemctl enable --now corosync-qdevice",
    ]
    for unit in ("pve-ha-lrm", "pvescheduler", "pve-guests"):
        assert f"/{DIRECTORY}/inhibit" in str(node.read(f"etc/systemd/system/{unit}.service.d/pvefleet-restore.conf"))
    assert node.read("root/.ssh/authorized_keys2") == "login key\n"
    assert len((node.root / "etc/corosync/authkey").read_bytes()) == 256
    assert node.program.state["stages"] == ["joined"]
    assert node.program.state["notes"] == ["The QDevice client was not started: not installed"]


@pytest.mark.parametrize("failing", ["daemon-reload", "stop pvescheduler", "stop pve-cluster"])
def test_node_restore_join_fails_and_keeps_the_database_if_a_service_cannot_be_stopped(
    node: Node, failing: str
) -> None:
    node.stage()
    node.errors = {failing: "timeout"}

    with pytest.raises(SystemExit, match="failed: timeout"):
        node.program.join()

    assert (node.read(DATABASE), node.program.state["stages"]) == ("fresh", ["joining"])


@pytest.mark.parametrize(("is_resumed", "is_restored"), [(False, False), (False, True), (True, False)])
def test_node_restore_join_refuses_to_discard_a_database_with_a_guest_that_it_has_not_restored(
    node: Node, is_resumed: bool, is_restored: bool
) -> None:
    node.stage()
    node.write(f"etc/pve/{GUEST}", "new")
    node.write("etc/pve/origin", "backup" if is_restored else "")
    program = node.program
    program.state["stages"] = ["joining"] if is_resumed else []

    with pytest.raises(SystemExit, match="75"):
        program.join()

    assert (node.read(DATABASE), node.commands) == ("fresh", [])


def test_node_restore_rebuilds_the_database_with_mode_0600_and_ignores_leftover_database_files(node: Node) -> None:
    node.stage(pve={GUEST: encoded("restored")}, keep_own=["authkey.pub"])
    for path in (f"{DATABASE}.new", f"{DATABASE}-wal", "etc/pve/authkey.pub"):
        node.write(path, "local")

    node.program.join()

    assert (node.read(f"{DATABASE}-wal"), node.read(f"{REPLACED}/{DATABASE}-wal")) == (None, "local")
    assert files_in(node.root / DATABASE) == {
        GUEST: b"restored",
        "authkey.pub": b"local",
        "priv/authorized_keys": b"login key\n",
    }
    assert (node.root / DATABASE).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("hosts", "expected"), [({}, "192.0.2.2 pve05 pve02-bmc"), (group("etc/hosts"), "restored")])
def test_node_restore_join_sets_the_old_hostname_before_it_starts_pmxcfs(
    node: Node, hosts: object, expected: str
) -> None:
    node.stage(name="pve05", hosts=hosts)
    node.write("etc/hosts", "192.0.2.2 pve02 pve02-bmc")

    node.program.join()

    assert (node.read("etc/hosts"), node.read("etc/hostname")) == (expected, "pve05\n")
    assert node.commands.index("hostname pve05") < node.commands.index("systemctl start pve-cluster")


def test_node_restore_creates_only_the_guests_that_no_node_has(node: Node) -> None:
    paths = [f"nodes/pve02/qemu-server/{vmid}.conf" for vmid in (100, 101, 102)] + ["nodes/pve05/lxc/103.conf"]
    node.stage(guests=dict.fromkeys(paths, encoded("restored")))
    node.write(f"etc/pve/{GUEST}", "current")
    node.write("etc/pve/nodes/pve01/lxc/101.conf", "current")

    node.program.guests()

    assert [node.read(f"etc/pve/{path}") for path in paths] == ["current", None, "restored", "restored"]


@pytest.mark.parametrize("spare_keys", [None, "other key\n"])
def test_node_restore_finish_starts_the_guest_services_and_can_be_repeated(node: Node, spare_keys: str | None) -> None:
    node.stage()
    node.write("root/.ssh/authorized_keys2", spare_keys or "")
    node.program.join()
    node.commands.clear()

    node.program.finish()
    node.program.finish()

    assert node.commands == 2 * [
        "pvecm updatecerts",
        "systemctl restart pvedaemon pveproxy pvestatd",
        "systemctl daemon-reload",
        "systemctl start pve-ha-crm pve-ha-lrm pvescheduler",
    ]
    assert node.read("etc/pve/priv/authorized_keys") == "login key\n"
    assert node.read("root/.ssh/authorized_keys2") == spare_keys


def test_node_restore_saves_host_files_before_replacing_them_and_copies_boot_settings_for_review(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    key, grub = "etc/ssh/ssh_host_rsa_key", "etc/default/grub"
    node.stage(files=group(key), review=group(grub))
    node.write(key, "fresh")
    synced = record_syncs(monkeypatch)

    node.program.files()

    assert [content for content in synced if isinstance(content, bytes)][:2] == [b"fresh", b"restored"]
    assert (node.read(f"{REPLACED}/{key}"), (node.root / key).stat().st_mode & 0o777) == ("fresh", 0o640)
    assert (node.read(grub), node.read(f"{DIRECTORY}/review/{grub}")) == (None, "restored")
    assert node.program.state["notes"][0].endswith(grub)
    assert node.commands == ["systemctl reload-or-restart ssh"]


def test_node_restore_does_not_change_the_network_if_the_revert_timer_cannot_be_started(node: Node) -> None:
    node.stage(network=group(INTERFACES, f"{INTERFACES}.d/sdn"))
    node.errors = {"systemd-run": "timeout"}

    with pytest.raises(SystemExit):
        node.program.network()

    assert node.read(INTERFACES) == "fresh"
    node.program.revert_network()
    assert node.program.state["stages"] == ["network-reverted"]


@pytest.mark.parametrize(("ending", "command"), [("revert_network", RELOAD), ("keep_network", STOP_TIMER)])
def test_node_restore_applies_the_network_with_a_revert_timer_and_can_then_keep_or_revert_it(
    node: Node, ending: str, command: str
) -> None:
    node.stage(network=group(INTERFACES))
    node.program.network()
    stop, timer, reload = node.commands
    assert (stop, reload, node.read(f"{DIRECTORY}/program.py")) == (STOP_TIMER, RELOAD, "source")
    assert timer.endswith(f"/{DIRECTORY}/program.py revert_network")

    for _ in range(2):
        getattr(node.program, ending)()

    assert (node.commands[3], node.read(f"{INTERFACES}.new")) == (command, None)


def test_new_node_restore_attempt_cancels_the_pending_network_revert_of_an_aborted_run(node: Node) -> None:
    node.stage(network=group(INTERFACES))
    node.program.network()

    node.stage(attempt="second")

    assert (node.read(INTERFACES), node.read(f"{INTERFACES}.new")) == ("restored", None)


def test_node_restore_adds_data_file_systems_to_fstab_once_and_mounts_them(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    lines = ["UUID=1 /mnt/data xfs nofail", "UUID=2 /mnt/usb xfs noauto", "UUID=3 /srv xfs nofail"]
    present = ["#UUID=8 /mnt/data xfs defaults", "", "UUID=9 /srv xfs defaults"]
    node.stage(fstab=lines, units=group("etc/systemd/system/data.mount"))
    node.write("etc/fstab", "\n".join(present))
    monkeypatch.setattr("os.path.ismount", lambda path: path == "/srv")

    node.program.storage()
    node.program.storage()

    assert node.read("etc/fstab") == "\n".join([*present, *lines[:2], ""])
    assert (node.root / "mnt/data").is_dir()
    assert node.read("etc/systemd/system/data.mount") == "restored"
    assert node.commands[:3] == [
        "systemctl daemon-reload",
        "timeout 30 mount /mnt/data",
        "timeout 30 systemctl enable --now data.mount",
    ]


@pytest.mark.parametrize(
    ("errors", "imports", "problem"),
    [
        ({"by-id": "no such pool available"}, 2, ""),
        ({"zpool import": "I/O error"}, 1, "I/O error"),
        ({"zpool import": ""}, 1, "zpool import timed out"),
        ({"zfs list": ""}, 1, "its datasets could not be listed"),
    ],
)
def test_node_restore_does_not_force_a_pool_import_that_has_failed(
    node: Node, errors: dict[str, str], imports: int, problem: str
) -> None:
    node.stage(pools=["tank"])
    node.errors = {"zpool list": "no such pool", **errors}

    node.program.storage()

    assert [" -f " in command for command in node.commands if "zpool import" in command] == [False] * imports
    assert node.program.state["notes"] == ([f"The ZFS pool tank was not imported: {problem}"] if problem else [])
    assert ("zfs mount -a" in node.commands) is (not problem)


@pytest.mark.parametrize("is_new_run", [False, True])
def test_node_restore_retry_mounts_a_zfs_pool_that_was_imported_just_before_the_program_died(
    node: Node, is_new_run: bool
) -> None:
    def die_after_the_import(*argv: str) -> tuple[int, str]:
        if argv[0] == "zfs":
            raise SystemExit
        return int(argv[1] == "list"), ""

    node.stage(pools=["tank"])
    with pytest.raises(SystemExit):
        Restore(node.root, die_after_the_import).storage()
    if is_new_run:
        node.stage(pools=["tank"], attempt="second")

    node.program.storage()
    node.program.storage()

    assert node.commands.count("zfs mount -a") == 1
    assert node.program.state["stages"] == ["storage"]


def test_node_restore_program_returns_the_status_and_error_of_a_failed_command() -> None:
    assert run_program("sh", "-c", "echo error >&2; exit 3") == (3, "error")


def test_node_restore_program_holds_its_lock_file_while_a_stage_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory, calls = tmp_path / DIRECTORY, []

    def stage(*arguments: bytes) -> None:
        calls.append(arguments)
        with (directory / "lock").open() as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)

    monkeypatch.setattr(node_program, "DIRECTORY", str(directory))
    monkeypatch.setattr(node_program, "Restore", lambda _root: Mock(stage=stage, files=stage))
    monkeypatch.setattr(node_program, "os", Mock(fdopen=lambda *_: io.BytesIO(b"payload")))

    node_program.main("stage")
    node_program.main("files")

    assert calls == [(b"payload",), ()]


def test_node_restore_reports_a_path_in_vzdump_conf_that_does_not_exist(node: Node) -> None:
    node.stage()
    node.write("etc/vzdump.conf", "#dumpdir: /old\nscript: /root/hook.sh\ntmpdir: /etc\n")

    node.program.storage()

    assert node.program.state["notes"] == [
        "Backups on this node fail until you restore /root/hook.sh, or remove script from /etc/vzdump.conf."
    ]
