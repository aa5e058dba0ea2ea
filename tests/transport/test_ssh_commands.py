"""Tests for commands over SSH: their results, and the errors after a timeout or a lost connection."""

from __future__ import annotations

import os
import threading
import time
from dataclasses import replace

import pytest

import fabfile
from pvefleet.core.errors import NodeError, OutcomeUnknown, TimedOut, Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, GatewayEntry
from pvefleet.core.node import CommandResult, Node
from pvefleet.transport.ssh.runner import CommandSender
from tests.support.ssh_server import Session, run_here
from tests.support.ssh_site import HOST_KEYS, Site
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked


@pytest.fixture(params=["paramiko", "ssh"])
def site(site: Site, request: pytest.FixtureRequest) -> Site:
    """Run each test with both transports: paramiko and the system's ssh."""
    site.by_system_ssh = request.param == "ssh"
    return site


def sh(node: Node, script: str, *, timeout: float = 10, stdin: bytes = b"") -> CommandResult:
    return node.run(("/bin/sh", "-c", script), timeout=timeout, stdin=stdin)


def run_expecting_error(
    kind: type[NodeError], node: Node, script: str, *, timeout: float = 10
) -> tuple[NodeError, float]:
    start = time.monotonic()
    with pytest.raises(kind) as caught:
        sh(node, script, timeout=timeout)
    return caught.value, time.monotonic() - start


class TestResults:
    def test_ssh_command_returns_stdout_and_stderr_separately_as_bytes(self, site: Site) -> None:
        node = site.node(site.server())
        assert sh(node, r"printf '\377\000\n'; printf 'w\303' >&2; exit 3") == CommandResult(3, b"\xff\x00\n", b"w\xc3")

    @pytest.mark.parametrize(
        ("script", "exit_status"),
        [
            ("exit 0", 0),
            ("exit 255", 255),
            ("kill -9 $$", 137),
            ("kill -15 $$", 143),
            ("exit 124", 124),
            ("exit 137", 137),
        ],
    )
    def test_ssh_command_reports_its_exit_status_or_128_plus_the_signal(
        self, site: Site, script: str, exit_status: int
    ) -> None:
        assert sh(site.node(site.server()), script) == CommandResult(exit_status, b"", b"")

    def test_exit_124_of_a_nested_timeout_is_a_result_and_not_an_ssh_command_timeout(self, site: Site) -> None:
        result = sh(site.node(site.server()), "echo before >&2; timeout 0.1 sleep 5")
        assert result == CommandResult(124, b"", b"before\n")

    @pytest.mark.parametrize(("program", "exit_status"), [("no-such-program", 127), ("/etc/passwd", 126)])
    def test_missing_or_non_executable_remote_program_returns_127_or_126(
        self, site: Site, program: str, exit_status: int
    ) -> None:
        result = site.node(site.server()).run((program,), timeout=5)
        assert result.exit == exit_status
        assert program in result.error_text

    def test_ssh_command_receives_arguments_with_shell_characters_unchanged(self, site: Site) -> None:
        awkward = ("", "a b", "'", '"', "$HOME", "`id`", "*", "\n", "ü", "-n", "\\", ";", "!x", "~")
        result = site.node(site.server()).run(("printf", "%s|", *awkward), timeout=5)
        assert result.stdout.decode() == "".join(f"{word}|" for word in awkward)

    def test_ssh_command_runs_programs_instead_of_shell_builtins(self, site: Site) -> None:
        node = site.node(site.server())
        assert node.run(("echo", r"a\nb"), timeout=5).stdout == b"a\\nb\n"
        assert node.run(("exit", "3"), timeout=5).exit == 127

    def test_ssh_command_runs_in_the_c_utf8_locale(self, site: Site) -> None:
        assert sh(site.node(site.server()), "echo $LC_ALL").stdout == b"C.UTF-8\n"

    def test_ssh_command_returns_100_megabytes_of_output_completely(self, site: Site) -> None:
        result = sh(site.node(site.server()), "head -c 100000000 /dev/zero; head -c 100000 /dev/zero >&2", timeout=60)
        assert (result.exit, len(result.stdout), len(result.stderr)) == (0, 100_000_000, 100_000)

    def test_ssh_command_is_aborted_after_128_megabytes_and_the_node_stays_usable(self, site: Site) -> None:
        node = site.node(site.server())
        error, _ = run_expecting_error(OutcomeUnknown, node, "exec yes", timeout=100)
        assert error.message == "sh on pve01 printed more than 128 MB and was aborted"
        assert sh(node, "echo on").stdout == b"on\n"

    def test_concurrent_ssh_commands_share_one_connection(self, site: Site) -> None:
        server = site.server()
        node = site.node(server)
        results: list[bytes] = []
        threads = [
            threading.Thread(target=lambda n=number: results.append(sh(node, f"sleep 0.1; echo {n}").stdout))
            for number in range(12)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(20)
        assert sorted(map(int, results)) == list(range(12))
        assert server.logins == 1


class TestNonRootLogin:
    """Tests for the user ``ops`` with UID 1000, with and without passwordless sudo."""

    @staticmethod
    def ops(site: Site, sudo_replacement: str, *, uid: int = 1000, **options: object) -> Node:
        def command(session: Session) -> None:
            session.line = session.line.replace("id -u", f"echo {uid}").replace("sudo -n -H --", sudo_replacement)
            run_here(session)

        server = site.server(command=command)
        return site.connect(replace(site.entry("pve01", server.endpoint), user="ops"), **options)[0]  # type: ignore[arg-type]

    def test_commands_of_a_non_root_login_run_through_sudo(self, site: Site) -> None:
        node = self.ops(site, "env BY=sudo")
        assert sh(node, "echo $BY; cat; exit 3", stdin=b"in") == CommandResult(3, b"sudo\nin", b"")
        run_expecting_error(TimedOut, node, "sleep 30", timeout=0.3)

    def test_commands_run_as_the_login_user_if_passwordless_sudo_is_unavailable(self, site: Site) -> None:
        assert sh(self.ops(site, "false"), "echo by $BY") == CommandResult(0, b"by\n", b"")

    def test_cluster_exec_runs_as_the_login_user_without_sudo(self, site: Site) -> None:
        assert fabfile.cluster.exec_.as_login
        assert sh(self.ops(site, "env BY=sudo", sudo=False), "echo by $BY").stdout == b"by\n"

    def test_login_user_with_uid_0_does_not_use_sudo(self, site: Site) -> None:
        assert sh(self.ops(site, "env BY=sudo", uid=0), "echo by $BY").stdout == b"by\n"


class TestInput:
    def test_ssh_command_without_input_reads_end_of_file_on_stdin(self, site: Site) -> None:
        assert site.node(site.server()).run(("cat",), timeout=5) == CommandResult(0, b"", b"")

    def test_ssh_command_streams_large_stdin_and_stdout_without_a_deadlock(self, site: Site) -> None:
        data = os.urandom(1 << 20) * 20
        assert site.node(site.server()).run(("cat",), timeout=60, stdin=data).stdout == data

    def test_ssh_command_may_exit_without_reading_all_of_stdin(self, site: Site) -> None:
        result = site.node(site.server()).run(("head", "-c", "1"), timeout=20, stdin=b"x" * 5_000_000)
        assert result == CommandResult(0, b"x", b"")


class TestTimeout:
    def test_ssh_command_is_stopped_on_the_node_when_its_timeout_expires(self, site: Site) -> None:
        error, elapsed = run_expecting_error(TimedOut, site.node(site.server()), "sleep 30", timeout=0.3)
        assert error.message == "sh on pve01 timed out after 0.3 s and was stopped"
        assert elapsed < 20

    def test_ssh_command_that_traps_sigterm_and_exits_is_still_reported_as_timed_out(self, site: Site) -> None:
        run_expecting_error(
            TimedOut, site.node(site.server()), "trap 'exit 124' TERM; while :; do sleep 0.05; done", timeout=0.3
        )

    def test_ssh_command_that_ignores_sigterm_is_killed_two_seconds_later(self, site: Site) -> None:
        error, elapsed = run_expecting_error(
            TimedOut, site.node(site.server()), "trap '' TERM; sleep 30; sleep 30", timeout=0.3
        )
        assert "was stopped" in error.message
        assert 2.2 < elapsed < 20

    def test_ssh_command_times_out_if_a_background_child_keeps_its_output_open(self, site: Site) -> None:
        error, elapsed = run_expecting_error(TimedOut, site.node(site.server()), "setsid sleep 3 & exit 0", timeout=0.5)
        assert error.message == "sh on pve01 exited with code 0, but a child process kept its output open"
        assert elapsed < 3

    def test_ssh_command_times_out_if_a_background_child_keeps_printing(self, site: Site) -> None:
        script = "setsid sh -c 'for i in $(seq 100); do echo x; sleep 0.1; done' & exit 0"
        error, elapsed = run_expecting_error(TimedOut, site.node(site.server()), script, timeout=0.5)
        assert "kept its output open" in error.message
        assert elapsed < 6

    def test_unkillable_ssh_command_times_out_with_a_hint_to_restart_pve_cluster(self, site: Site) -> None:
        def never_ends(session: Session) -> None:
            session.server.closing.wait(30)

        node = site.node(site.server(command=never_ends))
        error, elapsed = run_expecting_error(TimedOut, node, "cat /etc/pve/x", timeout=0.2)
        assert "cannot be killed" in error.message
        assert "systemctl restart pve-cluster" in error.hint
        assert 3.2 < elapsed < 20


def test_ctrl_c_does_not_wait_for_an_ssh_command_and_the_node_stays_usable(site: Site) -> None:
    node = site.node(site.server())
    sh(node, ":")
    start = time.monotonic()
    with pytest.raises(KeyboardInterrupt):
        sh(node, f"sleep 0.3; kill -INT {os.getpid()}; sleep 5", timeout=20)
    assert time.monotonic() - start < 2
    assert sh(node, "echo on").stdout == b"on\n"


class TestLostConnections:
    def test_connection_loss_during_an_ssh_command_gives_an_unknown_outcome(self, site: Site) -> None:
        node = site.node(site.server(command=Session.cut))
        error, elapsed = run_expecting_error(OutcomeUnknown, node, "touch x")
        assert error.message == "the connection to pve01 was lost while sh was running; the outcome is unknown"
        assert "check the result" in error.hint
        assert elapsed < 10

    def test_connection_loss_after_the_exit_status_is_reported_as_incomplete_output(self, site: Site) -> None:
        def send_partial_output(session: Session) -> None:
            session.channel.sendall(b"half an ans")
            session.channel.send_exit_status(0)
            session.cut()

        error, _ = run_expecting_error(OutcomeUnknown, site.node(site.server(command=send_partial_output)), "cat x")
        assert error.message.endswith("sh exited with code 0, but its output is incomplete")

    def test_ssh_channel_that_closes_without_an_exit_status_gives_an_unknown_outcome(self, site: Site) -> None:
        def killed(session: Session) -> None:
            session.started().channel.shutdown_write()
            session.channel.close()

        run_expecting_error(OutcomeUnknown, site.node(site.server(command=killed)), "x")

    def test_node_that_freezes_during_an_ssh_command_gives_an_unknown_outcome(self, site: Site) -> None:
        def freeze(session: Session) -> None:
            session.server.behaviour.session = "hang"

        node = site.node(site.server(command=freeze))
        error, elapsed = run_expecting_error(OutcomeUnknown, node, "touch x", timeout=0.2)
        assert error.message == "pve01 stopped responding while sh was running; the outcome is unknown"
        assert elapsed < 6

    def test_next_command_reconnects_after_a_connection_loss_during_a_command(self, site: Site) -> None:
        server = site.server(command=Session.cut)
        node = site.node(server)
        run_expecting_error(OutcomeUnknown, node, "x")
        server.behaviour.command = run_here
        assert sh(node, "echo back").stdout == b"back\n"
        assert server.logins == 2

    def test_connection_loss_between_commands_fails_the_next_command_without_running_it(self, site: Site) -> None:
        server = site.server()
        node = site.node(server)
        sh(node, ":")
        server.drop()
        assert wait_until(lambda: node.open_connection is None)
        error, _ = run_expecting_error(Unreachable, node, "touch x")
        assert isinstance(error, Unreachable)
        assert error.reason is UnreachableReason.CLOSED
        assert error.message == "the connection to pve01 was lost before sh was run"
        assert server.logins == 1
        assert sh(node, "echo back").stdout == b"back\n"

    def test_next_command_reconnects_after_the_ssh_node_was_closed(self, site: Site) -> None:
        server = site.server()
        node = site.node(server)
        sh(node, ":")
        node.close()
        node.close()
        assert sh(node, "echo back").stdout == b"back\n"
        assert server.logins == 2


class TestNoChannel:
    def test_node_is_unreachable_if_sshd_refuses_to_open_a_session(self, site: Site) -> None:
        node = site.node(site.server(session="reject"))
        error, _ = run_expecting_error(Unreachable, node, "x")
        assert isinstance(error, Unreachable)
        assert error.reason is UnreachableReason.NO_SESSION
        assert "did not open a session" in error.message

    @pytest.mark.parametrize("site", ["ssh"], indirect=True)
    def test_rejected_exec_request_gives_an_unknown_outcome_with_the_system_ssh(self, site: Site) -> None:
        run_expecting_error(OutcomeUnknown, site.node(site.server(command=None)), "x")

    @pytest.mark.parametrize("site", ["paramiko"], indirect=True)
    def test_rejected_exec_request_makes_the_node_unreachable_with_paramiko(self, site: Site) -> None:
        error, _ = run_expecting_error(Unreachable, site.node(site.server(command=None)), "x")
        assert isinstance(error, Unreachable)
        assert error.reason is UnreachableReason.NO_SESSION

    def test_node_that_freezes_between_commands_reports_that_the_next_was_not_run(self, site: Site) -> None:
        server = site.server()
        node = site.node(server, seconds=1)
        sh(node, ":")
        server.behaviour.session = "hang"
        error, elapsed = run_expecting_error(Unreachable, node, "touch x", timeout=60)
        assert error.message == "pve01 has stopped responding: sh was not run"
        assert elapsed < 20

    @pytest.mark.parametrize("site", ["paramiko"], indirect=True)
    def test_canceled_ssh_command_is_not_sent_when_the_session_opens_later(self, site: Site) -> None:
        lines: list[str] = []
        server = site.server()
        node = site.node(server)
        sh(node, ":")
        assert node.open_connection is not None
        server.behaviour.command = lambda session: lines.append(session.line)
        server.behaviour.session = "hang"
        feeder = CommandSender(node.open_connection.transport, "touch x", b"", 10)
        feeder.start()
        assert feeder.channel_or_cancel() is None
        server.thaw.set()
        feeder.join(10)
        assert not feeder.is_alive()
        assert lines == []


class TestLogins:
    @pytest.mark.parametrize(
        ("name", "behaviour", "reason"),
        [
            ("stranger", {}, UnreachableReason.HOST_KEY_CHANGED),
            ("pve01", {"login": "reject"}, UnreachableReason.AUTH_REJECTED),
            ("pve01", {"login": "hang"}, UnreachableReason.AUTH_TIMEOUT),
            ("pve01", {"greeting": "silent"}, UnreachableReason.NO_BANNER),
            ("pve01", {"greeting": "close"}, UnreachableReason.CLOSED),
        ],
    )
    def test_failed_ssh_login_reports_the_reason_for_the_stage_at_which_it_failed(
        self, site: Site, name: str, behaviour: dict[str, str], reason: UnreachableReason
    ) -> None:
        server = site.server(name, **behaviour)
        error, _ = run_expecting_error(Unreachable, site.node(server, seconds=2), "x")
        assert (error.reason, server.logins) == (reason, 0), error.message

    def test_ssh_login_is_refused_if_the_node_has_no_pinned_host_key(self, site: Site) -> None:
        error, _ = run_expecting_error(Unreachable, site.node(site.server("stranger"), "stranger"), "x")
        assert error.reason is UnreachableReason.HOST_KEY_UNKNOWN

    def test_closed_ssh_port_is_reported_as_connection_refused(self, site: Site) -> None:
        (node,) = site.connect(site.entry("pve01", Endpoint("127.0.0.1", 1)))
        assert run_expecting_error(Unreachable, node, "x")[0].reason is UnreachableReason.REFUSED

    def test_ssh_login_tries_the_next_address_if_the_first_sends_no_banner(self, site: Site) -> None:
        silent, server = site.server(greeting="silent"), site.server()
        (node,) = site.connect(site.entry("pve01", silent.endpoint, server.endpoint))
        assert (sh(node, ":").exit, node.via) == (0, str(server.endpoint))

    def test_ssh_login_goes_through_the_configured_gateway(self, site: Site) -> None:
        inner = Endpoint("127.0.0.9", 22)
        bastion = site.server("bastion", forwards={(inner.host, inner.port): site.server().endpoint})
        gateway = GatewayEntry("bastion", bastion.endpoint, "root", site.identity)
        (node,) = site.connect(site.entry("pve01", inner, gateway="bastion"), gateways=(gateway,))
        assert (sh(node, ":").exit, node.via) == (0, "127.0.0.9:22 via bastion")

    @pytest.mark.parametrize("site", ["ssh"], indirect=True)
    def test_system_ssh_verifies_a_node_against_the_host_keys_stored_by_the_cluster(self, site: Site) -> None:
        keys = tuple(f"{key.get_name()} {key.get_base64()}" for key in (HOST_KEYS["pve02"], HOST_KEYS["stranger"]))
        entry = site.entry("stranger", site.server("stranger").endpoint)
        wrong, right = site.connect(replace(entry, host_keys=keys[:1]), replace(entry, host_keys=keys))

        assert run_expecting_error(Unreachable, wrong, "x")[0].reason is UnreachableReason.HOST_KEY_CHANGED
        assert sh(right, ":").exit == 0
