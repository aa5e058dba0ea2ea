"""The command as a process of its own, on input that cannot be meant: a sentence and an exit code, no traceback."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import HANGS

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


def command(hosts: Path, *typed: str | bytes, **more: str) -> tuple[int, str]:
    """Return the exit code and what is said on standard error."""
    environment = environment_of(hosts) | more
    argv = [sys.executable, "-m", "pvefleet", *typed]
    ran = subprocess.run(argv, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    said = ran.stderr.decode()
    assert "Traceback" not in said
    return ran.returncode, said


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
def test_an_argument_that_is_no_text_is_refused(hosts: Path, typed: tuple[str | bytes, ...]) -> None:
    code, said = command(hosts, *typed)

    assert code == 2
    assert "an argument is not valid UTF-8: " in said
    assert r"caf\xe9" in said


@pytest.mark.slow
@pytest.mark.parametrize(
    ("typed", "says"),
    [
        (("cluster.logs", "--lines", "²"), "--lines must be a number"),
        (("cluster.logs", "--lines", "9" * 5000), "--lines contains a number with more than 1000 digits"),
        (("replication.explain-schedule", "daily", "--count", "²"), "--count must be a number"),
        (("snapshot.create", "100", "kept", "--wait", "9" * 400), "--wait must be a number of seconds"),
        (("-t", "99999999999999999999", "cluster.status"), "--connect-timeout must be between"),
    ],
)
def test_numbers_that_nobody_means(hosts: Path, typed: tuple[str, ...], says: str) -> None:
    code, said = command(hosts, *typed)

    assert code == 2
    assert says in said


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (f"{HOSTS}port = {'9' * 5000}", "hosts.toml: line 3: port: number is too large (5000 digits)"),
        (f"{HOSTS}[clusters.one.policy]\nconnect_seconds = 1e300", "connect_seconds: must be at most 86400"),
    ],
)
def test_a_hosts_toml_that_nobody_means(hosts: Path, text: str, says: str) -> None:
    hosts.write_text(text)
    code, said = command(hosts, "cluster.status")

    assert code == 2
    assert says in said


PROGRAMS = [("-m", "pvefleet"), (str(Path(sys.executable).with_name("fab")),)]


@pytest.mark.slow
@pytest.mark.parametrize("program", PROGRAMS, ids=["pvefleet", "fab"])
def test_nodes_are_words_and_one_command_line_says_one_thing_of_them(hosts: Path, program: tuple[str, ...]) -> None:
    name = "python3 -m pvefleet" if "-m" in program else "fab"
    for typed, says in {
        "cluster.join pve01 pve09": "node 'pve09' is not defined",
        "-H pve01 cluster.join pve09": "node 'pve09' is not defined",
        "-H @one cluster.logs pve01 --lines x": "--lines must be a number",
        "guest.failover pve01 --lost pve02": "the argument pve01 conflicts with --lost pve02",
        "cluster.reset": f"{name} cluster.reset pve01",
        "cluster.exec pve01 uptime": f"{name} cluster.exec pve01 -- uptime",
        "-H pve01 cluster.status -- uptime -p": f"{name} -H pve01 cluster.exec -- uptime -p",
    }.items():
        argv = [sys.executable, *program, *typed.split()]
        ran = subprocess.run(argv, cwd=ROOT, env=environment_of(hosts), capture_output=True, text=True, check=False)

        assert (ran.returncode, ran.stdout) == (2, "")
        assert says in ran.stderr


@pytest.mark.parametrize("program", PROGRAMS)
def test_an_interrupt_before_the_task_runs_ends_with_130(tmp_path: Path, program: tuple[str, ...]) -> None:
    """A hosts.toml that somebody is still to write into keeps it there."""
    hosts = tmp_path / "hosts.toml"
    os.mkfifo(hosts)
    ran = subprocess.Popen(
        [sys.executable, *program, "cluster.status"], cwd=ROOT, env=environment_of(hosts), stderr=subprocess.PIPE
    )
    # It waits for a writer; whoever opens the other end does so once it is there.
    writer = os.open(hosts, os.O_WRONLY)
    while "pipe_read" not in Path(f"/proc/{ran.pid}/wchan").read_text():
        assert ran.poll() is None
    ran.send_signal(signal.SIGINT)

    _, said = ran.communicate(timeout=HANGS)
    os.close(writer)
    assert (ran.returncode, said) == (130, b"")


@pytest.mark.slow
def test_a_home_that_nobody_has(hosts: Path) -> None:
    for typed in (("cluster.check", "--waivers"), ("-H", "pve01", "cluster.backup", "--to")):
        code, said = command(hosts, *typed, "~no-such-user/file")

        assert code == 2
        assert "cannot expand ~no-such-user" in said


@pytest.mark.slow
def test_without_a_standard_input(hosts: Path) -> None:
    ran = subprocess.run(
        ["sh", "-c", 'exec "$@" <&-', "sh", sys.executable, "-m", "pvefleet", "cluster.status"],
        cwd=ROOT,
        env=environment_of(hosts),
        capture_output=True,
        check=False,
    )

    assert (ran.returncode, ran.stderr) == (11, b"")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be somebody else")
def test_a_user_without_a_name() -> None:
    program = """
from pvefleet.fleet.environment import current_environment
from pvefleet.fleet.local import LocalNode
print(current_environment().user(), LocalNode("pve01").run(("sh", "-c", "echo $HOME"), timeout=1800).text, end="")
"""
    ran = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, env={}, user=54321, capture_output=True, text=True, check=False
    )

    assert (ran.stdout, ran.stderr) == ("54321 /\n", "")


def test_a_password_may_be_any_bytes(hosts: Path) -> None:
    """It comes as far as the node, whose host key nobody knows."""
    ran = subprocess.run(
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

    assert (ran.returncode, ran.stderr) == (11, b"")
