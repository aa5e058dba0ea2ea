"""Test the I/O of the emergency job in a directory that represents the node. No real process receives a signal."""

from __future__ import annotations

import fcntl
import io
import json
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from pvefleet.features.cluster_power.emergency import host_program, receive_program
from pvefleet.features.cluster_power.emergency.cluster_files import corosync_addresses, parse_cluster_files
from pvefleet.features.cluster_power.emergency.host_program import FAILED, Host
from pvefleet.features.cluster_power.emergency.order import STATE_DIRECTORY
from pvefleet.features.cluster_power.emergency.record import NodeRecord, read_records
from tests.support.durability import record_syncs
from tests.support.emergency_nodes import RUN, Site
from tests.support.waiting import HANG_TIMEOUT_SECONDS


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(str(tmp_path))


def test_vm_counts_as_running_only_if_its_pid_file_points_to_its_own_kvm_process(host: Host) -> None:
    for vmid, pid in {100: "50\n", 101: "51\n", 102: "52\n", 103: ""}.items():
        host.write(f"/run/qemu-server/{vmid}.pid", pid)
    host.write("/proc/50/cmdline", "kvm -id 100 ".replace(" ", "\0"))
    host.write("/proc/51/cmdline", "kvm -id 1010 ".replace(" ", "\0"))
    host.write("/proc/net/unix", "0: 2 0 10000 1 1 9 @/var/lib/lxc/200/command\n")

    assert host.running_guests() == {100: ("qemu", 50), 200: ("lxc", 0)}


def test_task_counts_as_running_only_if_its_own_worker_process_is_alive(host: Host) -> None:
    upids = (f"UPID:pve01:{pid:08X}:000000FF:65000000:vzdump::root@pam: 0\n" for pid in range(50, 54))
    host.write("/var/log/pve/tasks/active", "".join(upids))
    for pid, state, started in ((50, "S", 255), (51, "S", 999), (52, "Z", 255)):
        host.write(f"/proc/{pid}/stat", f"{pid} (task (a) b) {state} {'0 ' * 18}{started} 0")

    assert host.running_tasks() == [("vzdump", 50)]


def test_emergency_host_write_syncs_to_disk_and_returns_false_on_failure(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced = record_syncs(monkeypatch)

    assert host.write("/runs/1/journal", "a")
    assert host.write("/runs/1/journal", "b", append=True)
    assert not host.write("/runs/1/journal/file", "c")
    assert synced == [b"a", ["journal"], b"ab", ["journal"]]


def test_emergency_host_links_the_lease_on_a_node_without_a_state_directory(host: Host) -> None:
    host.write("/run/lease", "run")
    host.link("/var/lib/pvefleet/lease", "/run/lease")

    assert host.read("/var/lib/pvefleet/lease") == "run"


def test_emergency_host_background_work_returns_its_result_or_its_error(host: Host) -> None:
    assert host.start("sh", "-c", "cat; exit 3", seconds=HANG_TIMEOUT_SECONDS, stdin="text").result(
        HANG_TIMEOUT_SECONDS
    ) == (3, "text")
    assert host.run((str(host.path("missing")),), HANG_TIMEOUT_SECONDS) == (FAILED, "")
    assert isinstance(host.background(lambda: int("text")).exception(HANG_TIMEOUT_SECONDS), ValueError)


def test_emergency_host_kills_a_timed_out_command_with_its_children(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    process = Mock(pid=50, communicate=Mock(side_effect=subprocess.TimeoutExpired("true", 1)))
    monkeypatch.setattr("subprocess.Popen", popen := Mock(return_value=process))
    monkeypatch.setattr("os.kill", kill := Mock())

    assert host.run(("true",), 1) == (FAILED, "")
    assert popen.call_args.kwargs["start_new_session"]
    kill.assert_called_once_with(-50, signal.SIGKILL)


def test_emergency_host_detaches_the_job_from_the_ssh_session(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("subprocess.Popen", popen := Mock())

    host.detach(("true",))

    assert popen.call_args.kwargs["start_new_session"]


def test_emergency_host_kill_reports_whether_the_process_exists(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.kill", Mock(side_effect=[None, ProcessLookupError]))

    assert (host.kill(50, 0), host.kill(51, 0)) == (True, False)


@pytest.mark.parametrize(
    ("channel", "command", "replies", "result"),
    [
        ("qmp", "query-status", b'{"QMP":{}}\n{"return":{}}\n{"event":"STOP"}\n{"return":{"a":1}}\n', {"a": 1}),
        ("qmp", "cont", b'{"QMP":{}}\n{"return":{}}\n{"error":{}}\n', None),
        ("qga", "guest-ping", b"", None),
        ("qga", "guest-fsfreeze-thaw", b'{"return":2}\n', {}),
        ("qga", "guest-shutdown", b"", {}),
    ],
)
def test_qmp_or_guest_agent_command_returns_its_reply_and_skips_events(
    host: Host, monkeypatch: pytest.MonkeyPatch, channel: str, command: str, replies: bytes, result: object
) -> None:
    monkeypatch.setattr(host_program, "socket", sockets := MagicMock())
    connection = sockets.socket.return_value.__enter__.return_value
    connection.makefile.return_value = io.BytesIO(replies)

    assert host.ask_vm(100, channel, command) == result

    sent = [json.loads(call.args[0])["execute"] for call in connection.sendall.call_args_list]
    assert sent == (["qmp_capabilities", command] if channel == "qmp" else [command])
    connection.connect.assert_called_once_with(str(host.path(f"/run/qemu-server/100.{channel}")))
    connection.settimeout.assert_called_once()


def test_emergency_job_that_is_started_twice_runs_only_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    site = Site(tmp_path)
    node, pids = site.add("pve01"), []
    site.hand_over(60)
    node.remove(f"{STATE_DIRECTORY}/alive")
    bundle = json.loads(node.read(f"{STATE_DIRECTORY}/bundle"))

    def run() -> Iterator[None]:
        yield
        pids.append(node.read(f"{STATE_DIRECTORY}/alive"))
        if len(pids) == 1:
            receive_program.main("run", bundle)
            receive_program.main("receive", bundle)

    system = Mock(getpid=lambda: 7, environ={})
    for name, double in {"Host": lambda: node, "Job": lambda _: Mock(run=run), "os": system, "time": Mock()}.items():
        monkeypatch.setattr(receive_program, name, double)

    receive_program.main("run", bundle)

    assert pids == ["7"]
    assert json.loads(system.write.call_args.args[1])["run"] == RUN
    assert "/usr/sbin" in system.environ["PATH"]


def test_guest_config_parser_of_the_emergency_job_ignores_snapshot_sections() -> None:
    empty = "".join(
        f"\n@@{name}\n" for name in ("ha/manager_status", "local/lrm_status", "ha/resources.cfg", "ha/crm_commands")
    )
    guests = "".join(f"local/lxc/200.conf:{line}\n" for line in ("", "onboot: 1", "[old]", "onboot: 0"))

    files = parse_cluster_files(f"lrwxr-xr-x\n@@.members\n{{}}{empty}\n@@guests\n{guests}")

    assert files is not None
    assert files.configs == {200: {"type": "lxc", "onboot": "1"}}


def test_emergency_job_finds_the_address_of_a_peer_on_every_corosync_link() -> None:
    conf = "nodelist {\n node {\n name: pve02\n ring0_addr: 192.0.2.2\n ring1_addr: 198.51.100.2\n }\n}\n"

    assert corosync_addresses(conf) == {"pve02": ["192.0.2.2", "198.51.100.2"]}


def test_damaged_emergency_record_does_not_hide_the_records_after_it() -> None:
    record = NodeRecord(RUN, "pve01", "boot")

    assert read_records(["{", record.line]) == (record,)


def test_receiving_node_holds_a_file_lock_while_it_starts_the_emergency_job(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = Site(tmp_path)
    node = site.add("pve01")
    detach = node.detach

    def start(argv: list[str]) -> None:
        with node.path(f"{STATE_DIRECTORY}/receiving").open() as lock, pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        detach(argv)

    monkeypatch.setattr(node, "detach", start)

    assert site.hand_over(60)["pve01"]["run"] == RUN


def test_emergency_host_removes_the_old_lease_even_if_linking_the_new_one_fails(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    host.write("/lease", "other")
    monkeypatch.setattr(Path, "symlink_to", Mock(side_effect=OSError))

    host.link("/lease", "/run/lease")

    assert not host.path("/lease").exists()
