"""A command's secret input is removed from its output. The engine's own shell text runs here, with real programs."""

from __future__ import annotations

import os
import signal
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.engine.commands import REFUSED, Command, Queued, with_hidden_input
from pvefleet.engine.guard import BASE, SET_ENVIRONMENT, StepCommands, commands_script, first_failure, split_step_output
from pvefleet.engine.steps import commands_of
from pvefleet.features.certificates.acme import AcmeNode, RegisterAcmeAccount
from tests.support.waiting import HANG_TIMEOUT_SECONDS, wait_until

pytestmark = pytest.mark.clocked


def start(directory: Path, command: Command) -> subprocess.Popen[bytes]:
    """Start the guarded script for *command*, with *directory* as its state directory and first in its PATH."""
    (directory / "lease").write_text("run\t1\tme\n")
    (directory / "runs/run").mkdir(parents=True)
    script = commands_script([StepCommands((command,), "begin", "end")], nonce="7").replace(BASE, str(directory))
    script = script.replace(SET_ENVIRONMENT, f"{SET_ENVIRONMENT}PATH={directory}:$PATH; cd {directory}\n")
    argv = ("/bin/sh", "-s", "--", "run", "1", "2")
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
    assert process.stdin
    process.stdin.write(script.encode())
    process.stdin.flush()
    return process


def run(directory: Path, command: Command) -> str:
    """Return the command's output, which the node has also stored."""
    printed, _ = start(directory, command).communicate(timeout=HANG_TIMEOUT_SECONDS)
    assert printed == (directory / "runs/run/out").read_bytes()
    return split_step_output(printed.decode(), "7")[0][0]


def shell(script: str, stdin: bytes, timeout: float = HANG_TIMEOUT_SECONDS) -> Command:
    return Command("pve01", ("sh", "-c", script), timeout, stdin)


def test_an_echoed_binding_key_is_not_stored(tmp_path: Path) -> None:
    """Before pve-manager 9.1.2, pvenode prints each answer after its prompt, even if the input is a pipe."""
    meta = '{"termsOfService": "https://ca.invalid/terms", "externalAccountRequired": true}'
    for name, text in {"pvenode": "cat >&2", "pvesh": f"echo '{meta}'"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    procedure = RegisterAcmeAccount(account="bound", contact="a@example.com", directory="https://ca.invalid/d", eab="f")
    (lane,) = procedure.lanes(AcmeNode("pve01"))
    (command,) = commands_of(lane.steps[0])

    assert run(tmp_path, replace(command, stdin=b"key-id\nswordfish\n")) == "y\n<redacted>\n<redacted>\nexit 0\n"


@pytest.mark.parametrize(
    ("script", "stdin", "output"),
    [
        ("cat", b"first line\n\nsecond line", "<redacted>\n\n<redacted>\n"),
        ("cat", b"first\r\nsecond\r\n", "<redacted>\r\n<redacted>\r\n"),
        ("tr -d '\\r' | sed 's/.*/key:&!/'", b"first\r\nsecond\r\n", "key:<redacted>!\nkey:<redacted>!\n"),
        ("cat; echo abc", b"a.c\n[x*\\1$(id)`id`'\"&/%s\n", "<redacted>\n<redacted>\nabc\n"),
        ("cat", b"sword\nswordfish\nredacted\n", "<redacted>\n" * 3),
        ("cat", b"\xff\xfe pass\0word\n", "<redacted>\n"),
        ('read -r typed; echo "[$typed]"', b"  padded \n", "[<redacted>]\n"),
        ('eval "$(cat)"; echo "invalid token $TOKEN"', b"TOKEN='swordfish'\n", "invalid token <redacted>\n"),
        ("cat; echo already ready", b"y\n", "<redacted>\nalready ready\n"),
        ("printf 'key: '; head -c 7", b"swordfish\n", "key: <redacted>\n"),
        ("printf 'key: swo'; sleep 0.5; echo rdfish", b"swordfish\n", "key: <redacted>\n"),
    ],
)
def test_each_line_of_the_input_is_removed_from_the_output(
    tmp_path: Path, script: str, stdin: bytes, output: str
) -> None:
    assert run(tmp_path, shell(script, stdin)) == f"{output}exit 0\n"


def test_the_command_gets_a_large_binary_input_unchanged(tmp_path: Path) -> None:
    content = bytes(range(256)) * 4096
    assert run(tmp_path, shell("cat >copy; echo 'cat: write error'", content)) == "cat: write error\nexit 0\n"
    assert (tmp_path / "copy").read_bytes() == content


@pytest.mark.parametrize(
    ("script", "timeout", "failure"),
    [
        ('echo "login as $(cat) failed" >&2; exit 3', 60, "login as <redacted> failed (exit status 3)"),
        (f"echo not now; exit {REFUSED}", 60, f"not now (exit status {REFUSED})"),
        ("exec sleep 60", 0.1, "exit status 124"),
    ],
)
def test_the_error_line_and_the_exit_status_are_kept(tmp_path: Path, script: str, timeout: float, failure: str) -> None:
    assert first_failure(run(tmp_path, shell(script, b"swordfish\n", timeout))) == failure


def test_an_error_may_quote_a_public_input(tmp_path: Path) -> None:
    command = replace(shell("sed 's/^/parse error: /'", b"config_version: x\n"), public_stdin=True)
    assert run(tmp_path, command) == "parse error: config_version: x\nexit 0\n"


def test_a_daemon_that_the_command_starts_neither_delays_it_nor_dies(tmp_path: Path) -> None:
    daemon = "(until [ -e go ]; do sleep 0.05; done; echo late && touch alive) &"
    try:
        assert run(tmp_path, shell(daemon, b"swordfish\n")) == "exit 0\n"
    finally:
        (tmp_path / "go").touch()
    wait_until((tmp_path / "alive").exists)


def test_the_command_survives_a_lost_connection_and_its_input_is_in_no_argument_or_file(tmp_path: Path) -> None:
    secret = os.urandom(8).hex().encode()
    script = "cat; touch started; until [ -e go ]; do sleep 0.05; done; echo finished"
    with start(tmp_path, shell(script, secret + b"\n")) as process:
        try:
            wait_until((tmp_path / "started").exists)
            assert secret not in subprocess.check_output(("ps", "-eww", "-o", "args"))
            assert process.stdout
            process.stdout.close()
            os.killpg(process.pid, signal.SIGTERM)
        finally:
            (tmp_path / "go").touch()

    wait_until(lambda: (tmp_path / "runs/run/out").read_text() == "<redacted>\nfinished\n")
    assert not any(secret in file.read_bytes() for file in tmp_path.rglob("*") if file.is_file())


def test_an_unfinished_line_is_passed_on_while_the_command_runs(tmp_path: Path) -> None:
    argv = with_hidden_input(("sh", "-c", "printf 'waiting for quorum...'; until [ -e go ]; do sleep 0.05; done"))
    log = tmp_path / "log"
    # As on a node, python3 is that of the distribution.
    node = {"PATH": "/usr/bin:/bin"}
    with log.open("wb") as out, subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, cwd=tmp_path, env=node):
        try:
            wait_until(lambda: log.read_text() == "waiting for quorum...")
        finally:
            (tmp_path / "go").touch()


def test_a_queued_command_cannot_have_input() -> None:
    with pytest.raises(ValueError, match="standard input"):
        Command("pve01", ("cat",), 5.0, b"swordfish\n", queued=Queued("a", 9.0, 1))
