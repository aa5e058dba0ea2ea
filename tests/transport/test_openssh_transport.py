"""Tests for ``transport = "openssh"`` with the real ssh: pinned host keys, local failures and the control master."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import paramiko
import pytest

from pvefleet.core.errors import InventoryError, Unreachable
from pvefleet.core.errors import UnreachableReason as Reason
from pvefleet.core.inventory import Endpoint, GatewayEntry, SshDestination
from pvefleet.core.node import CommandResult, Node
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.ssh.tied_process import make_socket_directory, start_tied
from pvefleet.transport.ssh.user_config import resolve_entries
from pvefleet.transport.ssh.user_keys import offered_public_keys
from tests.support.scenarios.closed_ports import closed_port
from tests.support.ssh_client import isolated_defaults, path_with_own_ssh
from tests.support.ssh_site import HOST_KEYS, Site
from tests.support.waiting import wait_until

pytestmark = pytest.mark.clocked

Configure = Callable[[str], None]
INNER = Endpoint("127.0.0.9", 22)


@pytest.fixture(autouse=True)
def configure(site: Site, monkeypatch: pytest.MonkeyPatch) -> Configure:
    """Return a function that writes the user's ssh configuration."""
    config = site.directory / "config"
    site.openssh = True
    monkeypatch.setenv("PATH", path_with_own_ssh(config))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)

    def write(text: str) -> None:
        config.write_text(text + isolated_defaults(site.directory))

    write("")
    return write


def login_error(node: Node) -> Unreachable:
    with pytest.raises(Unreachable) as caught:
        node.run(("true",), timeout=5)
    return caught.value


def key_line(name: str, key_of: str) -> str:
    return f"{name} {HOST_KEYS[key_of].get_name()} {HOST_KEYS[key_of].get_base64()}"


def jump_config(site: Site, jump_host: Endpoint) -> str:
    return (
        f"Host jump\nHostName {jump_host.host}\nPort {jump_host.port}\nIdentityFile {site.identity}\n"
        f"StrictHostKeyChecking no\nHost {INNER.host}\nProxyJump jump\n"
    )


def test_hosts_toml_overrides_only_the_ssh_config_values_that_it_sets(site: Site, configure: Configure) -> None:
    configure("Host a b\nHostName 127.0.0.5\nPort 2200\nUser ops\nHost c\nProxyCommand false\n")
    file = site.directory / "hosts.toml"
    file.write_text(
        '[clusters.lab]\ntransport = "openssh"\nnodes.a.address = "a"\nnodes.b = { address = "b:22", user = "root" }\n'
        'nodes.c.address = "c"\nnodes.d = { address = "a:23", transport = "fabric" }\n'
    )

    entries = resolve_entries(load_inventory(file).nodes)

    assert [(str(entry.endpoint), entry.user, entry.may_use_proxy) for entry in entries] == [
        ("127.0.0.5:2200", "ops", False),
        ("127.0.0.5:22", "root", False),
        ("c:22", "root", True),
        ("a:23", "root", False),
    ]
    file.write_text(file.read_text().replace("openssh", "ssh"))
    with pytest.raises(InventoryError, match="unknown transport 'ssh'"):
        load_inventory(file)


@pytest.mark.parametrize(
    "setting",
    [
        "StrictHostKeyChecking no",
        "NoHostAuthenticationForLocalhost yes",
        "UserKnownHostsFile {trusted}",
        "GlobalKnownHostsFile {trusted}",
        "KnownHostsCommand /bin/cat {trusted}",
        "HostKeyAlias pve02",
    ],
)
def test_no_ssh_config_setting_makes_ssh_accept_a_host_key_that_is_not_pinned(
    site: Site, configure: Configure, setting: str
) -> None:
    trusted = site.directory / "trusted"
    trusted.write_text(key_line("*", "pve02") + "\n")
    configure(setting.format(trusted=trusted))
    server = site.server("pve02")

    assert (login_error(site.node(server)).reason, server.logins) == (Reason.HOST_KEY_CHANGED, 0)


def test_openssh_transport_refuses_a_revoked_host_key(site: Site) -> None:
    site.known_hosts.write_text(f"{key_line('pve01', 'pve01')}\n@revoked {key_line('*', 'pve01')}\n")
    assert "is revoked" in login_error(site.node(site.server())).message


def test_ssh_config_settings_for_interactive_sessions_do_not_affect_commands(site: Site, configure: Configure) -> None:
    touched = site.directory / "touched"
    configure(
        f"RemoteCommand echo tmux\nRequestTTY force\nPermitLocalCommand yes\nLocalCommand touch {touched}\n"
        "RemoteForward 9 127.0.0.1:9\nExitOnForwardFailure yes\nLogLevel QUIET\nControlMaster auto\nControlPersist 5\n"
        f"ControlPath {site.directory}/master\nForkAfterAuthentication yes\nStdinNull yes\nFingerprintHash md5\n"
    )
    result = site.node(site.server()).run(("sh", "-c", "cat; echo error >&2"), timeout=5, stdin=b"a\n~.\n")

    assert result == CommandResult(0, b"a\n~.\n", b"error\n")
    assert not touched.exists()
    assert not (site.directory / "master").exists()


@pytest.mark.parametrize("command", ["false", "no-such-program", "sleep 30", "sh -c 'echo Connection timed out >&2'"])
def test_failing_proxy_command_is_reported_as_a_gateway_failure(site: Site, configure: Configure, command: str) -> None:
    configure(f"ProxyCommand {command}")
    assert login_error(site.node(site.server(), seconds=1)).reason is Reason.GATEWAY


def test_jump_host_failure_is_distinguished_from_a_failure_of_the_node(site: Site, configure: Configure) -> None:
    def reason(jump_host: Endpoint) -> Reason:
        configure(jump_config(site, jump_host))
        return login_error(site.connect(site.entry("pve01", INNER), seconds=2)[0]).reason

    frozen = {(INNER.host, INNER.port): site.server(greeting="silent").endpoint}
    assert reason(closed_port()) is Reason.GATEWAY
    assert reason(site.server("bastion", login="reject").endpoint) is Reason.GATEWAY
    assert reason(site.server("bastion").endpoint) is Reason.NO_ROUTE
    assert reason(site.server("bastion", forwards=frozen).endpoint) is Reason.NO_BANNER


def test_gateway_in_hosts_toml_replaces_the_proxy_command_and_has_a_pinned_host_key(
    site: Site, configure: Configure
) -> None:
    configure(f"StrictHostKeyChecking no\nHost {INNER.host}\nProxyCommand false\n")
    forwards = {(INNER.host, INNER.port): site.server().endpoint}

    def node(key_of: str) -> Node:
        gateway = GatewayEntry("bastion", site.server(key_of, forwards=forwards).endpoint, "root", site.identity)
        return site.connect(site.entry("pve01", INNER, gateway="bastion"), gateways=(gateway,))[0]

    trusted = node("bastion")
    assert (trusted.run(("true",), timeout=5).exit, trusted.via) == (0, "127.0.0.9:22 via bastion")
    assert login_error(node("stranger")).reason is Reason.GATEWAY


def test_a_node_whose_proxy_fails_is_reached_through_a_peer(site: Site, configure: Configure) -> None:
    configure("Host broken\nProxyCommand false\n")
    peer = site.entry("pve02", site.server("pve02", forwards={("127.0.0.9", 22): site.server().endpoint}).endpoint)
    (node,) = site.connect(site.entry("pve01", Endpoint("broken", 22), links=("127.0.0.9",)), peers=(peer,))

    assert (node.run(("true",), timeout=5).exit, node.via) == (0, "127.0.0.9:22 via pve02")


@pytest.mark.parametrize("was_rejected", [True, False])
def test_a_closed_connection_leads_through_a_peer_unless_the_node_has_rejected_the_key(
    site: Site, was_rejected: bool
) -> None:
    direct, through_peer = site.server(login="reject"), site.server()
    peer = site.entry("pve02", site.server("pve02", forwards={("127.0.0.9", 22): through_peer.endpoint}).endpoint)
    (node,) = site.connect(site.entry("pve01", direct.endpoint, links=("127.0.0.9",)), peers=(peer,))
    if was_rejected:
        assert login_error(node).reason is Reason.AUTH_REJECTED
    direct.behaviour.greeting = "close"

    if was_rejected:
        assert [login_error(node).reason for _ in range(2)] == [Reason.CLOSED] * 2
        direct.behaviour.greeting, direct.behaviour.login = "ssh", "accept"

    assert node.run(("true",), timeout=5).exit == 0
    assert (direct.logins, through_peer.logins) == ((1, 0) if was_rejected else (0, 1))


def test_missing_or_hung_ssh_agent_is_reported_as_a_local_key_problem(site: Site, configure: Configure) -> None:
    entry = replace(site.entry("pve01", site.server().endpoint), identity=None)
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as agent:
        configure(f"IdentityAgent {directory}/agent")
        missing = login_error(site.connect(entry)[0])
        agent.bind(f"{directory}/agent")
        agent.listen()
        hanging = login_error(site.connect(entry, seconds=2)[0])

    assert (missing.reason, hanging.reason) == (Reason.KEY_FILE, Reason.KEY_FILE)
    assert "has no key to offer" in missing.message
    assert missing.advice[-1].command == f"ssh -v -o BatchMode=yes {entry.name}"
    assert "SSH agent" in hanging.message


def test_offered_public_keys_include_a_pub_file_named_in_the_ssh_config(site: Site, configure: Configure) -> None:
    key = paramiko.ECDSAKey.generate()
    (site.directory / "vault.pub").write_text(f"{key.get_name()} {key.get_base64()} comment\n")
    configure(f"IdentityFile {site.directory}/vault.pub\nIdentitiesOnly yes")
    entry = replace(site.entry("pve01", INNER), identity=None, openssh=SshDestination("pve01"))

    assert offered_public_keys(entry) == (f"{key.get_name()} {key.get_base64()}",)


def test_openssh_command_waits_until_the_server_allows_another_session(site: Site) -> None:
    server = site.server()
    node = site.node(server)
    started = site.directory / "started"
    first = threading.Thread(target=lambda: node.run(("sh", "-c", f"touch {started}; sleep 2"), timeout=10))
    first.start()
    assert wait_until(started.exists)
    server.behaviour.session = "reject"
    threading.Timer(0.8, lambda: setattr(server.behaviour, "session", "accept")).start()

    assert node.run(("echo", "second"), timeout=5).stdout == b"second\n"
    first.join()


def master_pid(master_socket: Path) -> int:
    argv = ("ssh", "-F", "none", "-S", str(master_socket), "-O", "check", "master")
    return int(subprocess.run(argv, capture_output=True, text=True, check=True).stderr.split("pid=")[1].split(")")[0])


def has_exited(pid: int) -> bool:
    """Return whether the process has exited. A zombie counts, because a container may have no init to reap it."""
    stat = Path(f"/proc/{pid}/stat")
    try:
        return stat.read_text().rpartition(") ")[2].startswith("Z")
    except OSError:
        return True


def test_hung_ssh_control_master_is_replaced_and_the_pending_command_is_not_run(site: Site) -> None:
    node = site.node(site.server(), seconds=2)
    node.run(("true",), timeout=5)
    pid = master_pid(node.open_connection.socket)
    os.kill(pid, signal.SIGSTOP)

    with pytest.raises(Unreachable, match="ssh process for pve01 on this host stopped responding"):
        node.run(("touch", str(site.directory / "ran")), timeout=60)

    assert node.run(("echo", "back"), timeout=5).stdout == b"back\n"
    assert wait_until(lambda: has_exited(pid))
    assert not (site.directory / "ran").exists()


_CONNECT_AND_WAIT = """\
import sys
from pathlib import Path
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.ssh.system_node import system_nodes
inventory = load_inventory(Path(sys.argv[1]))
(node,) = system_nodes(inventory.nodes, inventory, 20)
node.run(("true",), timeout=20)
print(node.open_connection.socket, flush=True)
sys.stdin.read()
"""


def test_ssh_control_master_and_its_directory_disappear_after_pvefleet_is_killed(site: Site) -> None:
    hosts = site.directory / "hosts.toml"
    hosts.write_text(
        f'[clusters.lab]\ntransport = "openssh"\nidentity = "id"\nnodes.pve01.address = "{site.server().endpoint}"\n'
    )
    argv = (sys.executable, "-c", _CONNECT_AND_WAIT, str(hosts))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        master_socket = Path(process.stdout.readline().strip())
        pid = master_pid(master_socket)
        process.kill()

    assert wait_until(lambda: has_exited(pid) and not master_socket.parent.exists())


def test_ssh_control_socket_path_fits_the_macos_limit_despite_a_long_tmpdir(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "access", lambda _path, _mode: False)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / ("x" * 60)))
    directory = make_socket_directory()
    directory.rmdir()

    assert len(f"{directory}/master.1234567890123456") < 104


def test_tied_program_ends_although_it_overlooks_the_first_signal(tmp_path: Path) -> None:
    script = "trap 'trap - TERM' TERM; echo ready; sleep 30 & wait; sleep 30; echo survived"
    with start_tied(("/bin/sh", "-c", script), tmp_path / "sockets") as process:
        assert process.stdout.readline() == b"ready\n"
        process.stdin.close()
        assert b"survived" not in process.stdout.read()
