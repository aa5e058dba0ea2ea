"""Test the lab's systemd emulation (PID 1), and the same expectations on real systemd."""

from __future__ import annotations

import json
import re

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.captures import Shell
from tests.lab.pve.conftest import FIRST_BLOCK
from tests.support.labs import shared_lab, wants_systemd

# The first lab with real systemd builds a root file system.
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

TIMER = "systemd-run --timer-property=AccuracySec=100ms"


@pytest.fixture(scope="module", params=["emulated", pytest.param("systemd", marks=pytest.mark.systemd)])
def init(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def formed_lab(init: str, request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Lab:
    def start() -> Lab:
        state, block = tmp_path_factory.mktemp(init), free_block(FIRST_BLOCK)
        return Lab.up(state, guests=0, block=block, systemd=wants_systemd(request), tied=True)

    return shared_lab(init, start)


class TestServices:
    def test_lab_node_runs_ssh_corosync_pve_cluster_and_pveproxy_after_boot(self, shell: Shell) -> None:
        # pveproxy starts last, because its start writes the node's keys to the cluster, which must have formed by then.
        shell.until("pve01", "systemctl is-active pveproxy")
        assert shell.run("pve01", "systemctl is-active ssh corosync pve-cluster pveproxy") == (0, "active\n" * 4, "")
        assert shell.out("pve01", "systemctl is-system-running") == "running\n"

    @pytest.mark.parametrize(
        ("command", "code", "out"),
        [
            ("is-active corosync", 0, "active\n"),
            ("is-active corosync-qdevice", 3, "inactive\n"),
            ("is-active nosuch", 4, "inactive\n"),
            ("is-enabled corosync", 0, "enabled\n"),
            ("is-enabled corosync-qdevice", 1, "disabled\n"),
            ("is-enabled sshd", 0, "alias\n"),
            ("status nosuch", 4, ""),
            ("start nosuch", 5, ""),
            ("stop nosuch", 5, ""),
            ("frobnicate", 1, ""),
        ],
    )
    def test_emulated_systemctl_returns_systemds_exit_code_for_each_unit_state(
        self, shell: Shell, command: str, code: int, out: str
    ) -> None:
        assert shell.run("pve01", f"systemctl {command}")[:2] == (code, out)

    @pytest.mark.parametrize(
        "command",
        [
            "systemctl is-active ssh corosync-qdevice nosuch",
            "systemctl is-active corosync-qdevice.service nosuch",
            "systemctl is-active --quiet nosuch",
            "systemctl is-active sshd",
            "timedatectl show -p NTPSynchronized --value",
            "journalctl -q --no-pager -o cat -u corosync --since @0",
            "journalctl -q --no-pager -o cat -u corosync --since @99999999999",
            "journalctl -q --no-pager -o cat -u nosuch --since @0",
        ],
    )
    @pytest.mark.parametrize("init", ["emulated"], indirect=True)
    def test_shell_fast_path_of_systemd_commands_matches_the_python_implementation(
        self, shell: Shell, command: str
    ) -> None:
        assert shell.run("pve01", command) == shell.run("pve01", f"/usr/lib/pvelab/{command}")

    def test_systemctl_status_reflects_stopping_and_starting_a_service(self, shell: Shell) -> None:
        shell.out("pve01", "systemctl stop pvestatd")
        code, out, _ = shell.run("pve01", "systemctl status pvestatd")
        assert code == 3
        assert "Active: inactive (dead)" in out
        shell.out("pve01", "systemctl start pvestatd")
        assert re.search(r"Active: active \((exited|running)\)", shell.out("pve01", "systemctl status pvestatd"))

    def test_systemctl_restart_gives_the_service_a_new_main_pid(self, shell: Shell) -> None:
        pid = shell.out("pve01", "systemctl show corosync -p MainPID --value")
        shell.out("pve01", "systemctl restart corosync")
        assert shell.out("pve01", "systemctl show corosync -p MainPID --value") != pid

    @pytest.mark.parametrize(
        ("whom", "mode", "survives"),
        [("all", "process", False), ("main", "process", True), ("main", "control-group", False)],
    )
    def test_a_child_survives_a_kill_of_the_main_process_only_with_kill_mode_process(
        self, shell: Shell, whom: str, mode: str, survives: bool
    ) -> None:
        work = "sleep 600 & echo $! >/run/child; wait"
        shell.out("pve01", f"systemd-run --quiet --collect --unit=parent -p KillMode={mode} /bin/sh -c '{work}'")
        shell.until("pve01", "test -s /run/child")
        shell.out("pve01", f"systemctl kill -s KILL --kill-whom={whom} parent")
        shell.until("pve01", "! systemctl is-active --quiet parent")
        child = shell.out("pve01", "cat /run/child; rm /run/child").strip()
        if survives:
            assert shell.ok("pve01", f"kill {child}")
        shell.until("pve01", f"! kill -0 {child}")

    def test_systemctl_is_enabled_reflects_disabling_and_enabling_a_unit(self, shell: Shell) -> None:
        shell.out("pve01", "systemctl disable pvestatd")
        assert shell.run("pve01", "systemctl is-enabled pvestatd")[0] == 1
        shell.out("pve01", "systemctl enable pvestatd")
        assert shell.run("pve01", "systemctl is-enabled pvestatd")[0] == 0

    def test_systemctl_start_fails_for_a_masked_unit(self, shell: Shell) -> None:
        shell.out("pve01", "systemctl stop pvestatd && systemctl mask pvestatd")
        code, _, err = shell.run("pve01", "systemctl start pvestatd")
        assert (code, err) == (1, "Failed to start pvestatd.service: Unit pvestatd.service is masked.\n")
        shell.out("pve01", "systemctl unmask pvestatd && systemctl start pvestatd")

    def test_systemctl_show_prints_the_requested_unit_properties(self, shell: Shell) -> None:
        out = shell.out("pve01", "systemctl show corosync -p ActiveState,SubState,LoadState,UnitFileState,Result")
        assert dict(line.split("=", 1) for line in out.splitlines()) == {
            "ActiveState": "active",
            "SubState": "running",
            "LoadState": "loaded",
            "UnitFileState": "enabled",
            "Result": "success",
        }
        assert shell.out("pve01", "systemctl show nosuch -p LoadState --value") == "not-found\n"

    def test_systemctl_start_reports_a_failing_service_and_marks_it_failed(self, shell: Shell) -> None:
        unit = "[Service]\\nType=oneshot\\nExecStart=/bin/false\\n"
        shell.out("pve01", f"printf '{unit}' > /etc/systemd/system/bad.service && systemctl daemon-reload")
        code, _, err = shell.run("pve01", "systemctl start bad")
        assert code == 1
        assert "Job for bad.service failed because the control process exited with error code." in err
        assert shell.run("pve01", "systemctl is-failed bad")[:2] == (0, "failed\n")
        assert shell.out("pve01", "systemctl list-units --failed --no-legend").split()[:2] == ["●", "bad.service"]
        shell.out("pve01", "systemctl reset-failed bad; rm /etc/systemd/system/bad.service")

    def test_systemctl_start_skips_a_service_whose_condition_is_not_met(self, shell: Shell) -> None:
        shell.out("pve03", "systemctl stop corosync; mv /etc/corosync/corosync.conf /root/ && systemctl start corosync")
        assert shell.run("pve03", "systemctl is-active corosync")[1] == "inactive\n"
        assert "unmet condition check" in shell.out("pve03", "journalctl -u corosync -o cat -n 1")
        shell.out("pve03", "mv /root/corosync.conf /etc/corosync/ && systemctl start corosync")

    def test_enabled_custom_unit_starts_again_after_a_reboot(self, shell: Shell) -> None:
        unit = "[Service]\\nExecStart=/bin/sleep 1000\\n[Install]\\nWantedBy=multi-user.target\\n"
        shell.out("pve03", f"printf '{unit}' > /etc/systemd/system/mine.service && systemctl enable --now mine")
        shell.lab.kill("pve03")
        shell.lab.start("pve03")
        shell.until("pve03", "systemctl is-active mine")
        shell.out("pve03", "systemctl disable --now mine && rm /etc/systemd/system/mine.service")


class TestTransientUnits:
    def test_systemd_run_timer_runs_its_command_and_then_becomes_inactive(self, shell: Shell) -> None:
        start = f"rm -f /tmp/fired; {TIMER} --on-active=3 --unit=later --collect touch /tmp/fired"
        assert shell.out("pve01", f"{start}; systemctl is-active later.timer") == "active\n"
        shell.until("pve01", "test -e /tmp/fired")
        shell.until("pve01", "! systemctl is-active later.timer later.service")

    def test_stopped_transient_timer_never_runs_its_command_and_is_unloaded(self, shell: Shell) -> None:
        start = f"rm -f /tmp/fired; {TIMER} --on-active=3 --unit=never --collect touch /tmp/fired"
        shell.out("pve01", f"{start}; systemctl stop never.timer")
        shell.out("pve01", f"{TIMER} --on-active=3500ms --unit=after --collect touch /tmp/after")
        shell.until("pve01", "test -e /tmp/after")
        assert not shell.ok("pve01", "test -e /tmp/fired")
        assert shell.run("pve01", "systemctl stop never.timer") == (
            5,
            "",
            "Failed to stop never.timer: Unit never.timer not loaded.\n",
        )

    def test_persistent_calendar_timer_survives_a_reboot_and_fires_only_once(self, shell: Shell) -> None:
        timer = "[Timer]\\nOnCalendar=@$(($(date +%s) + 3))\\nPersistent=true\\nAccuracySec=100ms\\n"
        timer += "[Install]\\nWantedBy=timers.target\\n"
        service = "[Service]\\nType=oneshot\\nExecStart=/usr/bin/touch /root/fired\\n"
        shell.out("pve03", f'cd /etc/systemd/system; printf "{timer}" > t.timer; printf "{service}" > t.service')
        shell.out("pve03", "systemctl enable --now t.timer && systemctl is-active t.timer")
        shell.lab.kill("pve03")
        shell.lab.start("pve03")
        shell.until("pve03", "test -e /root/fired")
        shell.out("pve03", "rm /root/fired")
        shell.lab.kill("pve03")
        shell.lab.start("pve03")
        shell.until("pve03", "systemctl is-active t.timer pve-cluster ssh")
        assert not shell.ok("pve03", "test -e /root/fired"), "the timer must fire once, not at every boot"
        shell.out("pve03", "systemctl disable --now t.timer; rm /etc/systemd/system/t.*")

    def test_systemctl_list_timers_includes_a_transient_timer(self, shell: Shell) -> None:
        shell.out("pve01", "systemd-run --on-active=100 --unit=listed --collect true")
        assert "listed.timer" in shell.out("pve01", "systemctl list-timers")
        shell.out("pve01", "systemctl stop listed.timer")

    def test_systemd_run_wait_returns_the_exit_status_of_the_command(self, shell: Shell) -> None:
        assert shell.run("pve01", "systemd-run -q --wait --collect sh -c 'exit 7'") == (7, "", "")

    def test_systemd_run_pipe_forwards_stdin_and_stdout(self, shell: Shell) -> None:
        code, out, err = shell.run("pve01", "echo text | systemd-run -q --pipe --wait --collect cat; echo x >&2")
        assert (code, out, err) == (0, "text\n", "x\n")

    def test_systemd_run_refuses_the_name_of_a_running_unit(self, shell: Shell) -> None:
        shell.out("pve01", "systemd-run --unit=mine --collect sleep 100")
        code, _, err = shell.run("pve01", "systemd-run --unit=mine --collect true")
        assert code == 1
        assert "Unit mine.service was already loaded" in err
        shell.out("pve01", "systemctl stop mine")
        assert shell.run("pve01", "systemctl is-active mine")[0] == 4

    def test_failed_transient_unit_stays_loaded_until_reset_failed(self, shell: Shell) -> None:
        shell.run("pve01", "systemd-run -q --wait --unit=failing false")
        assert shell.out("pve01", "systemctl show failing -p ActiveState,Result,ExecMainStatus").splitlines() == [
            "Result=exit-code",
            "ExecMainStatus=1",
            "ActiveState=failed",
        ]
        shell.out("pve01", "systemctl reset-failed failing")
        assert shell.run("pve01", "systemctl is-active failing")[0] == 4

    def test_transient_unit_that_exceeds_runtime_max_sec_fails_with_a_timeout(self, shell: Shell) -> None:
        shell.run("pve01", "systemd-run -q --wait --unit=long -p RuntimeMaxSec=300ms sleep 100")
        assert shell.out("pve01", "systemctl show long -p Result --value") == "timeout\n"
        shell.out("pve01", "systemctl reset-failed long")

    def test_transient_unit_outlives_the_ssh_session_that_started_it(self, shell: Shell) -> None:
        shell.out("pve01", "ssh -o BatchMode=yes pve02 systemd-run -q --unit=outlives --collect sleep 100")
        assert shell.out("pve02", "systemctl is-active outlives") == "active\n"
        shell.out("pve02", "systemctl stop outlives")


class TestJournal:
    def test_journal_records_the_stdout_and_stderr_of_a_service(self, shell: Shell) -> None:
        shell.run("pve01", "systemd-run -q --wait --unit=talks --description=Talks sh -c 'echo out; echo err >&2'")
        lines = shell.out("pve01", "journalctl -u talks -o cat").splitlines()
        assert {"out", "err", "Started talks.service - Talks."} <= set(lines)

    def test_journal_records_a_logger_message_with_its_tag(self, shell: Shell) -> None:
        shell.out("pve01", "logger -t mytag 'a line'")
        line = shell.until("pve01", "journalctl -t mytag -o short-iso -q | grep 'a line'")
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d[+-]\d\d:\d\d pve01 mytag\[?\d*\]?: a line\n", line)

    def test_journalctl_since_shows_only_records_after_the_timestamp(self, shell: Shell) -> None:
        now = shell.out("pve01", "date +%s.%N").strip()
        shell.out("pve01", "logger -t since later")
        shell.until("pve01", f"journalctl --since=@{now} -t since -o cat -q | grep later")
        assert "Started" not in shell.out("pve01", f"journalctl --since @{now} -u ssh -o cat")

    def test_journal_contains_the_startup_messages_of_corosync_and_pmxcfs(self, shell: Shell) -> None:
        assert "[MAIN  ] Corosync Cluster Engine" in shell.out("pve01", "journalctl -u corosync -o cat")
        both = shell.out("pve01", "journalctl -u corosync -u pve-cluster -o cat --no-pager")
        assert "[dcdb] notice: all data is up to date" in both
        assert "[QUORUM] Members[3]: 1 2 3" in both

    def test_journalctl_json_output_has_the_unit_and_timestamp_fields(self, shell: Shell) -> None:
        records = [json.loads(line) for line in shell.out("pve01", "journalctl -u corosync -n 2 -o json").splitlines()]
        assert len(records) == 2
        assert all(record["_SYSTEMD_UNIT"] == "corosync.service" for record in records)
        assert all(record["__REALTIME_TIMESTAMP"].isdigit() for record in records)

    def test_each_boot_of_a_lab_node_has_its_own_boot_id_and_journal_records(self, shell: Shell) -> None:
        before = shell.out("pve03", "cat /proc/sys/kernel/random/boot_id")
        assert before != shell.out("pve02", "cat /proc/sys/kernel/random/boot_id")
        shell.out("pve03", "logger -t boots earlier")
        shell.until("pve03", "journalctl -t boots -q | grep earlier")
        shell.lab.kill("pve03")
        shell.lab.start("pve03")
        shell.lab.settle()
        assert shell.out("pve03", "cat /proc/sys/kernel/random/boot_id") != before
        assert shell.out("pve03", "journalctl -b -t boots") == "-- No entries --\n"
        assert "earlier" in shell.out("pve03", "journalctl -b -1 -t boots")

    def test_journalctl_grep_exits_with_1_when_nothing_matches(self, shell: Shell) -> None:
        assert shell.run("pve01", "journalctl -u ssh -g nothing-like-this") == (1, "-- No entries --\n", "")


class TestGuestProcesses:
    def test_running_lab_vm_is_a_kvm_process_in_its_own_scope(self, shell: Shell) -> None:
        shell.out("pve01", "qm create 800 --name eight --memory 16 && qm start 800")
        pid = shell.out("pve01", "cat /run/qemu-server/800.pid").strip()
        command = shell.out("pve01", f"tr '\\0' ' ' < /proc/{pid}/cmdline")
        assert command.startswith("/usr/bin/kvm -id 800 -name eight,debug-threads=on ")
        assert shell.out("pve01", f"cat /proc/{pid}/comm") == "kvm\n"
        assert shell.out("pve01", "systemctl is-active 800.scope") == "active\n"
        shell.out("pve01", "qm stop 800 && qm destroy 800")
        assert not shell.ok("pve01", f"test -d /proc/{pid}")

    def test_vm_keeps_running_unlisted_after_its_config_moves_to_another_node(self, shell: Shell) -> None:
        shell.out("pve01", "qm create 801 --memory 16 && qm start 801")
        shell.until("pve01", "test -d /etc/pve/nodes/pve02/qemu-server")
        shell.out("pve01", "mv /etc/pve/nodes/pve01/qemu-server/801.conf /etc/pve/nodes/pve02/qemu-server/")
        pid = shell.out("pve01", "cat /run/qemu-server/801.pid").strip()
        assert "801" not in shell.out("pve01", "qm list")
        assert shell.run("pve01", "qm stop 801")[0] == 255
        assert shell.ok("pve01", f"test -d /proc/{pid}")
        shell.out("pve01", "systemctl stop 801.scope")
        assert not shell.ok("pve01", f"test -d /proc/{pid}")
        shell.out("pve02", "qm destroy 801")

    def test_lab_vm_process_exits_on_a_qmp_quit_command(self, shell: Shell) -> None:
        shell.out("pve01", "qm create 802 --memory 16 && qm start 802")
        quit_ = (
            "import socket; s = socket.socket(socket.AF_UNIX); s.connect('/run/qemu-server/802.qmp'); s.recv(999); "
            's.sendall(b\'{\\"execute\\": \\"quit\\"}\\n\'); print(s.recv(999))'
        )
        assert "return" in shell.until("pve01", f'python3 -c "{quit_}"')
        shell.until("pve01", "qm status 802 | grep stopped")
        shell.out("pve01", "qm destroy 802")

    def test_running_lab_container_is_an_lxc_start_process_in_its_own_unit(self, shell: Shell) -> None:
        shell.out("pve01", "pct create 803 local:vztmpl/x.tar.gz --hostname three && pct start 803")
        assert shell.out("pve01", "pct status 803") == "status: running\n"
        assert shell.out("pve01", "pgrep -cf '/usr/bin/lxc-start -F -n 803'").strip() != "0"
        assert shell.out("pve01", "systemctl is-active pve-container@803") == "active\n"
        shell.out("pve01", "pct stop 803 && pct destroy 803")

    def test_lab_vm_is_stopped_after_its_node_is_killed_and_restarted(self, shell: Shell) -> None:
        shell.out("pve03", "qm create 804 --memory 16 && qm start 804")
        shell.lab.kill("pve03")
        shell.lab.start("pve03")
        assert shell.until("pve03", "qm status 804") == "status: stopped\n"
        shell.lab.settle()
        shell.out("pve03", "qm destroy 804")


@pytest.mark.parametrize("command", ["qm list", "pveversion", "systemctl is-active ssh", "pct list"])
def test_emulated_commands_use_less_than_a_quarter_second_of_cpu_time(shell: Shell, command: str) -> None:
    """The real commands take 0.7 s. The test measures CPU time, because other labs may keep the workstation busy."""
    measured = f"TIMEFORMAT='%U %S'; time {command} >/dev/null"
    code, _, cpu_times = shell.lab.exec("pve01", ["bash", "-c", measured])
    assert code == 0
    assert sum(map(float, cpu_times.split())) < 0.25
