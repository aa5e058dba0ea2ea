"""Tests for the debug log, which has one line for each connection attempt, route, command and BMC request.

The log must not contain secrets.
"""

from __future__ import annotations

import base64
import logging
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.core.bmc import BmcError
from pvefleet.core.errors import TimedOut, Unreachable
from pvefleet.core.inventory import Endpoint
from pvefleet.core.node import Node
from pvefleet.core.remote_files import run_script
from pvefleet.transport.local import LocalNode
from tests.support.scenarios.fleet_bmc import NodeWithBmc
from tests.support.ssh_site import Site
from tests.support.tls import write_self_signed
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked

ROOT = Path(__file__).resolve().parents[2]
SECRET = "correct-horse"


@pytest.fixture
def log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """Configure the logger as a library user would."""
    caplog.set_level(logging.DEBUG, logger="pvefleet")
    return caplog


def lines(log: pytest.LogCaptureFixture) -> list[str]:
    """Return pvefleet's records without the duration, which each of them must have."""
    matches = [
        re.fullmatch(r"(.*) \(\d+\.\d{3} s\)", record.getMessage())
        for record in log.records
        if record.name == "pvefleet"
    ]
    assert all(matches), log.text
    return [match[1] for match in matches if match]


@pytest.fixture(params=["paramiko", "ssh"])
def ssh_site(site: Site, request: pytest.FixtureRequest) -> Site:
    site.by_system_ssh = request.param == "ssh"
    return site


@pytest.fixture(params=["paramiko", "ssh", "local"])
def node(site: Site, request: pytest.FixtureRequest) -> Node:
    site.by_system_ssh = request.param == "ssh"
    return LocalNode("pve01") if request.param == "local" else site.node(site.server())


@pytest.fixture
def refusing() -> Iterator[Endpoint]:
    """Yield an endpoint that refuses connections, because its port is bound but does not listen."""
    with closing(socket.socket()) as bound:
        bound.bind(("127.0.0.1", 0))
        yield Endpoint(*bound.getsockname())


@pytest.fixture
def server(tmp_path: Path) -> Iterator[NodeWithBmc]:
    machine = NodeWithBmc(write_self_signed(tmp_path / "bmc.pem"))
    yield machine
    machine.service.stop()


def test_each_attempt_and_the_route_are_logged(
    ssh_site: Site, refusing: Endpoint, log: pytest.LogCaptureFixture
) -> None:
    working = ssh_site.server().endpoint
    (node,) = ssh_site.connect(ssh_site.entry("pve01", refusing, working))
    node.run(("false",), timeout=10)
    assert lines(log) == [
        f"pve01: connect {refusing} -> error: connection refused (sshd is not listening)",
        f"pve01: connect {working} -> connected",
        f"pve01: find route -> {working}",
        f"pve01: run false [{__name__}.test_each_attempt_and_the_route_are_logged] -> exit 1",
    ]


def test_debug_log_records_a_connection_attempt_that_times_out(ssh_site: Site, log: pytest.LogCaptureFixture) -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        endpoint = Endpoint(*mute.getsockname())
        (node,) = ssh_site.connect(ssh_site.entry("pve01", endpoint), seconds=1)
        with pytest.raises(Unreachable):
            node.run(("true",), timeout=10)
    attempt, route = lines(log)
    assert attempt.startswith(f"pve01: connect {endpoint} -> error: ")
    assert route.startswith("pve01: find route -> error: pve01 is unreachable")


def test_stdin_and_output_are_not_logged(node: Node, log: pytest.LogCaptureFixture) -> None:
    assert node.run(("cat",), timeout=10, stdin=SECRET.encode()).text == SECRET
    assert run_script(node, f"echo {SECRET} >&2; exit 3", "first", timeout=10).exit == 3
    assert lines(log)[-1] == (f"pve01: run sh [{__name__}.test_stdin_and_output_are_not_logged] -> exit 3")
    assert SECRET not in log.text


def test_debug_log_records_a_command_timeout_as_an_error(node: Node, log: pytest.LogCaptureFixture) -> None:
    with pytest.raises(TimedOut):
        node.run(("sleep", "30"), timeout=0.2)
    assert re.match(r"pve01: run sleep .* -> error: sleep on pve01 timed out", lines(log)[-1])


def test_commands_are_not_logged_unless_debug_logging_is_enabled(node: Node, caplog: pytest.LogCaptureFixture) -> None:
    node.run(("true",), timeout=10)
    assert lines(caplog) == []


def test_arguments_are_not_logged(node: Node, log: pytest.LogCaptureFixture) -> None:
    node.run(("/bin/sh", "-c", f": curl -u ops:{SECRET}", SECRET, "--description", SECRET), timeout=10)
    assert lines(log)[-1] == f"pve01: run sh [{__name__}.test_arguments_are_not_logged] -> exit 0"
    assert SECRET not in log.text


def test_the_error_of_a_command_is_logged_without_arguments_or_output(
    node: Node, log: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(TimedOut):
        node.run(("/bin/sh", "-c", f"echo {SECRET}; echo {SECRET} >&2; sleep 30"), timeout=0.2)
    assert "timed out" in log.text
    assert SECRET not in log.text


def test_a_password_command_is_logged_by_program_name_only(log: pytest.LogCaptureFixture) -> None:
    LocalNode("this workstation", {"PATH": "/usr/bin:/bin", "PASSWORD": SECRET}).run(("echo", SECRET), timeout=10)
    assert lines(log)[0].startswith("this workstation: run echo [")
    assert SECRET not in log.text


def test_redfish_requests_are_logged_without_credentials(server: NodeWithBmc, log: pytest.LogCaptureFixture) -> None:
    server.bmc().status()
    assert lines(log)[0] == f"pve02: redfish {server.entry.endpoint} GET /redfish/v1/ -> HTTP 200"
    with pytest.raises(BmcError):
        server.bmc(fingerprint="0" * 64).status()
    assert "failed TLS certificate verification" in lines(log)[-1]
    assert server.service.password not in log.text
    assert base64.b64encode(f"{server.entry.user}:{server.service.password}".encode()).decode() not in log.text


def test_ipmitool_is_logged_without_the_password(
    server: NodeWithBmc, tmp_path: Path, log: pytest.LogCaptureFixture
) -> None:
    program = tmp_path / "ipmitool"
    program.write_text(f"#!{sys.executable}\n{(ROOT / 'tests/support/fake_ipmitool.py').read_text()}")
    program.chmod(0o755)
    server.bmc(type="ipmitool", path=str(tmp_path)).status()
    assert re.fullmatch(r"this workstation: run ipmitool \S+ -> exit 0", lines(log)[0])
    assert server.service.password not in log.text


def test_debug_output_prints_each_pvefleet_record_once_and_no_library_records() -> None:
    program = """
import logging
from invoke.util import enable_logging
from pvefleet.transport.local import LocalNode
from pvefleet.cli.views.debug_output import enable_debug_output
enable_logging()
enable_debug_output()
enable_debug_output()
for name in ("invoke", "fabric", "paramiko.transport"):
    logging.getLogger(name).error("from a library")
logging.getLogger("markdown_it").debug("from a library")
LocalNode("pve01").run(("true",), timeout=10)
"""
    result = subprocess.run((sys.executable, "-c", program), cwd=ROOT, capture_output=True, text=True, check=True)
    assert result.stdout == ""
    assert re.fullmatch(r"debug [\d:.]{12} pve01: run true \S+ -> exit 0 \(\S+ s\)\n", result.stderr)


def stderr_of(site: Site, program: str, *arguments: str) -> list[str]:
    """Run a command line against one SSH server, and return the lines of its standard error."""
    hosts = site.directory / "hosts.toml"
    hosts.write_text(f'[clusters.lab.nodes.pve01]\naddress = "{site.server().endpoint}"\nidentity = "id"\n')
    environment = os.environ | {"PVEFLEET_HOSTS": str(hosts), "PVEFLEET_STATE": str(site.directory / "state")}
    start = (sys.executable, "-m", program) if program == "pvefleet" else (Path(sys.executable).with_name(program),)
    result = subprocess.run(
        (*start, *arguments),
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=HANG_TIMEOUT_SECONDS,
        check=False,
    )
    assert (result.returncode, result.stdout) == (0, "pve01  hello\n"), result.stderr
    return result.stderr.splitlines()


@pytest.mark.parametrize(
    ("program", "arguments"),
    [
        ("pvefleet", "-d cluster.exec pve01"),
        ("pvefleet", "cluster.exec pve01 --debug"),
        ("fab", "cluster.exec pve01 -d"),
    ],
)
def test_debug_option_prints_only_the_log_records_of_pvefleet(site: Site, program: str, arguments: str) -> None:
    printed = stderr_of(site, program, *arguments.split(), "--", "echo hello")
    assert [line.split()[2:4] for line in printed] == [["pve01:", "connect"], ["pve01:", "find"], ["pve01:", "run"]]
    assert "hello" not in "".join(printed)


def test_stock_fab_with_debug_prints_no_library_records_after_loading_the_tasks(site: Site) -> None:
    printed = stderr_of(site, "fab", "-d", "cluster.exec", "pve01", "--", "echo hello")
    assert [line.startswith("debug ") for line in printed[-4:]] == [False, True, True, True]
    assert not any(line.startswith(("paramiko", "invoke.executor", "invoke.parser")) for line in printed)
    assert "hello" not in "".join(printed)


def test_successful_command_prints_nothing_on_stderr_without_the_debug_option(site: Site) -> None:
    assert stderr_of(site, "pvefleet", "cluster.exec", "pve01", "--", "echo hello") == []
