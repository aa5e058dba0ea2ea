"""Tests that the pvefleet process answers invalid input with a message and an exit code, never a traceback."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANG_TIMEOUT_SECONDS

ROOT = Path(__file__).resolve().parents[2]
HOSTS = """\
[clusters.one.nodes.pve01]
address = "127.0.0.1:1"
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Path:
    file = tmp_path / "hosts.toml"
    file.write_text(HOSTS)
    return file


def environment_of(hosts: Path) -> dict[str, str]:
    return {"PATH": os.environ["PATH"], "HOME": str(hosts.parent), "PVEFLEET_HOSTS": str(hosts)}


def run_pvefleet(hosts: Path, *typed: str | bytes, **variables: str) -> tuple[int, str]:
    """Run pvefleet, and return its exit code and its standard error."""
    environment = environment_of(hosts) | variables
    argv = [sys.executable, "-m", "pvefleet", *typed]
    process = subprocess.run(
        argv, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False
    )
    stderr = process.stderr.decode()
    assert "Traceback" not in stderr
    return process.returncode, stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "typed",
    [
        ("cluster.exec", "--", "echo", b"caf\xe9"),
        ("cluster.exec", "--command", b"echo caf\xe9"),
        ("snapshot.create", "100", "x", "--accept", b"CHG-W-0001=caf\xe9"),
        ("-H", b"caf\xe9", "cluster.status"),
    ],
)
def test_argument_that_is_not_valid_utf8_is_a_usage_error(hosts: Path, typed: tuple[str | bytes, ...]) -> None:
    code, stderr = run_pvefleet(hosts, *typed)

    assert code == 2
    assert "an argument is not valid UTF-8: " in stderr
    assert r"caf\xe9" in stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "message"),
    [
        (("cluster.logs", "--lines", "²"), "--lines must be a number"),
        (("cluster.logs", "--lines", "9" * 5000), "--lines contains a number with more than 1000 digits"),
        (("replication.explain-schedule", "daily", "--count", "²"), "--count must be a number"),
        (("snapshot.create", "100", "kept", "--wait", "9" * 400), "--wait must be a number of seconds"),
        (("-t", "99999999999999999999", "cluster.status"), "--connect-timeout must be between"),
    ],
)
def test_malformed_or_huge_number_in_an_option_is_a_usage_error(
    hosts: Path, typed: tuple[str, ...], message: str
) -> None:
    code, stderr = run_pvefleet(hosts, *typed)

    assert code == 2
    assert message in stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"{HOSTS}port = {'9' * 5000}", "hosts.toml: line 3: number is too large"),
        (f"{HOSTS}[clusters.one.policy]\nconnect_seconds = 1e300", "connect_seconds: must be at most 86400"),
    ],
)
def test_huge_number_in_hosts_toml_is_a_usage_error(hosts: Path, text: str, message: str) -> None:
    hosts.write_text(text)
    code, stderr = run_pvefleet(hosts, "cluster.status")

    assert code == 2
    assert message in stderr


PROGRAMS = [("-m", "pvefleet"), (str(Path(sys.executable).with_name("fab")),)]


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS, ids=["pvefleet", "fab"])
def test_invalid_or_conflicting_node_arguments_are_usage_errors_in_both_programs(
    hosts: Path, program: tuple[str, ...]
) -> None:
    name = "python3 -m pvefleet" if "-m" in program else "fab"
    for typed, message in {
        "cluster.join pve01 pve09": "node 'pve09' is not defined",
        "-H pve01 cluster.join pve09": "node 'pve09' is not defined",
        "-H @one cluster.logs pve01 --lines x": "--lines must be a number",
        "guest.failover pve01 --lost pve02": "the argument pve01 conflicts with --lost pve02",
        "cluster.reset": f"{name} cluster.reset NODE",
        "cluster.exec pve01 uptime": f"{name} cluster.exec pve01 -- uptime",
        "cluster.exec uptime": f"{name} cluster.exec NODE -- uptime",
        "-H pve01 cluster.status -- uptime -p": f"{name} -H pve01 cluster.exec -- uptime -p",
    }.items():
        argv = [sys.executable, *program, *typed.split()]
        process = subprocess.run(argv, cwd=ROOT, env=environment_of(hosts), capture_output=True, text=True, check=False)

        assert (process.returncode, process.stdout) == (2, "")
        assert message in process.stderr


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS)
def test_sigint_before_the_task_starts_exits_silently_with_130(tmp_path: Path, program: tuple[str, ...]) -> None:
    """hosts.toml is a FIFO that receives no data, so the process blocks before the task starts."""
    hosts = tmp_path / "hosts.toml"
    os.mkfifo(hosts)
    process = subprocess.Popen(
        [sys.executable, *program, "cluster.status"], cwd=ROOT, env=environment_of(hosts), stderr=subprocess.PIPE
    )
    # Opening the FIFO for writing blocks until the process has opened it for reading.
    writer = os.open(hosts, os.O_WRONLY)
    while "pipe_read" not in Path(f"/proc/{process.pid}/wchan").read_text():
        assert process.poll() is None
    process.send_signal(signal.SIGINT)

    _, stderr = process.communicate(timeout=HANG_TIMEOUT_SECONDS)
    os.close(writer)
    assert (process.returncode, stderr) == (130, b"")


@pytest.mark.slow
def test_path_in_the_home_of_an_unknown_user_is_a_usage_error(hosts: Path) -> None:
    for typed in (("cluster.check", "--waivers"), ("-H", "pve01", "cluster.backup", "--to")):
        code, stderr = run_pvefleet(hosts, *typed, "~no-such-user/file")

        assert code == 2
        assert "cannot expand ~no-such-user" in stderr


@pytest.mark.slow
def test_cluster_status_runs_normally_with_a_closed_stdin(hosts: Path) -> None:
    process = subprocess.run(
        ["sh", "-c", 'exec "$@" <&-', "sh", sys.executable, "-m", "pvefleet", "cluster.status"],
        cwd=ROOT,
        env=environment_of(hosts),
        capture_output=True,
        check=False,
    )

    assert (process.returncode, process.stderr) == (11, b"")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can switch to another user")
def test_user_id_without_a_passwd_entry_gets_a_numeric_name_and_a_default_home() -> None:
    program = """
from pvefleet.transport.environment import current_environment
from pvefleet.transport.local import LocalNode
print(current_environment().user(), LocalNode("pve01").run(("sh", "-c", "echo $HOME"), timeout=1800).text, end="")
"""
    process = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, env={}, user=54321, capture_output=True, text=True, check=False
    )

    assert (process.stdout, process.stderr) == ("54321 /\n", "")


@pytest.mark.slow
def test_backup_password_on_stdin_does_not_have_to_be_valid_utf8(hosts: Path) -> None:
    """The command gets past the password and fails only at the node, whose host key is not pinned."""
    process = subprocess.run(
        [
            sys.executable,
            "-m",
            "pvefleet",
            "-H",
            "pve01",
            "cluster.backup",
            "--with-secrets",
            "--to",
            hosts.parent / "b",
        ],
        cwd=ROOT,
        env=environment_of(hosts),
        input=b"caf\xe9\n",
        capture_output=True,
        check=False,
    )

    assert (process.returncode, process.stderr) == (11, b"")
