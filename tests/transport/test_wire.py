"""Tests for the command line that is sent over SSH. The local shells run it in place of a node's login shell."""

from __future__ import annotations

import subprocess
import time
from shutil import which

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pvefleet.core.node import CommandResult
from pvefleet.transport.ssh.remote_command import prepare_command

pytestmark = pytest.mark.clocked

LOGIN_SHELLS = [shell for shell in ("sh", "bash", "dash", "zsh", "fish", "tcsh") if which(shell)]


def run_in_login_shell(
    argv: tuple[str, ...], seconds: float = 10, shell: str = "sh", stdin: bytes = b""
) -> CommandResult | None:
    """Run the command line in a login shell, as sshd does. Return None if the command timed out."""
    prepared = prepare_command(argv, seconds)
    start = time.monotonic()
    process = subprocess.run([shell, "-c", prepared.line], input=stdin, capture_output=True, timeout=30)
    return prepared.result(process.returncode, process.stdout, process.stderr, time.monotonic() - start)


@pytest.mark.parametrize("shell", LOGIN_SHELLS)
class TestAnyLoginShell:
    def test_arguments_stdin_and_exit_status_pass_through_every_login_shell(self, shell: str) -> None:
        awkward = ("", "a b", "'", '"', "$HOME", "`id`", "*", "ü", "-n", "\\", ";", "~", "#")
        script = 'cat; printf "%s|" "$@"; echo oops >&2; exit 5'
        result = run_in_login_shell(("/bin/sh", "-c", script, "x", *awkward), shell=shell, stdin=b"in:")
        assert result == CommandResult(5, ("in:" + "".join(f"{a}|" for a in awkward)).encode(), b"oops\n")

    def test_exit_124_of_a_command_is_distinguished_from_a_timeout_in_every_login_shell(self, shell: str) -> None:
        assert run_in_login_shell(("/bin/sh", "-c", "exit 124"), shell=shell) == CommandResult(124, b"", b"")
        assert run_in_login_shell(("sleep", "9"), seconds=0.2, shell=shell) is None


@given(st.lists(st.text(st.characters(exclude_characters="\0", exclude_categories=["Cs"])), max_size=6))
@settings(max_examples=40)
def test_arbitrary_arguments_pass_through_the_remote_command_line_unchanged(arguments: list[str]) -> None:
    result = run_in_login_shell(("printf", "%s\\0", *arguments))
    assert result is not None
    assert result.stdout == "".join(f"{argument}\0" for argument in arguments or [""]).encode()


def test_command_that_prints_the_message_of_timeout_is_not_reported_as_timed_out() -> None:
    result = run_in_login_shell(("/bin/sh", "-c", "echo 'timeout: sending signal TERM' >&2; exit 124"))
    assert result == CommandResult(124, b"", b"timeout: sending signal TERM\n")


def test_sigkill_before_the_timeout_is_reported_as_exit_137() -> None:
    """The kernel's OOM killer can kill the whole group, including ``timeout``, long before the timeout expires."""
    result = run_in_login_shell(("/bin/sh", "-c", "kill -9 0"))
    assert result is not None
    assert result.exit == 137


def test_timeout_of_a_remote_command_also_stops_its_background_children() -> None:
    assert run_in_login_shell(("/bin/sh", "-c", "sleep 20 & wait"), seconds=0.2) is None


@pytest.mark.parametrize(("argv", "seconds"), [((), 1.0), (("true",), 0.0), (("true",), -1.0)])
def test_preparing_a_remote_command_requires_a_program_and_a_positive_timeout(
    argv: tuple[str, ...], seconds: float
) -> None:
    with pytest.raises(ValueError, match="needs a program and a timeout greater than 0"):
        prepare_command(argv, seconds)
