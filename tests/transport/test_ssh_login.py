"""Tests for SSH logins: each cause of a failure, with its error message and hint."""

from __future__ import annotations

import socket
import time
from pathlib import Path

import paramiko
import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint
from pvefleet.transport.ssh import hostkeys, known_hosts
from pvefleet.transport.ssh.node import SshNode
from tests.support.ssh_server import SshServer
from tests.support.ssh_site import HOST_KEYS, Site

pytestmark = pytest.mark.clocked

Reason = UnreachableReason
SLACK = 2.0
"""Extra seconds for a busy test host. Without the tested behaviour, the call would take much longer or hang."""


def login_error(node: SshNode) -> tuple[Unreachable, float]:
    start = time.monotonic()
    with pytest.raises(Unreachable) as caught:
        node.run(("true",), timeout=5)
    return caught.value, time.monotonic() - start


def closed_port() -> Endpoint:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return Endpoint("127.0.0.1", listener.getsockname()[1])


class TestHostKeys:
    def test_ssh_node_does_not_connect_before_its_first_command(self, site: Site) -> None:
        server = site.server()
        node = site.node(server)
        assert (node.via, server.peak_concurrent_logins) == ("", 0)
        node.run(("true",), timeout=5)
        assert node.via == str(server.endpoint)

    def test_node_without_a_pinned_host_key_is_refused_before_connecting(self, site: Site) -> None:
        server = site.server()
        site.known_hosts.write_text("# nothing yet\n")
        error, _ = login_error(site.node(server))
        assert error.reason is Reason.HOST_KEY_UNKNOWN
        assert error.message == f"pve01 is unreachable: its SSH host key is not in {site.known_hosts}"
        assert "review and trust the host key: fab -H pve01 cluster.trust" in error.hint
        assert server.peak_concurrent_logins == 0

    def test_host_key_that_is_pinned_for_another_node_is_refused(self, site: Site) -> None:
        server = site.server("pve02")
        error, _ = login_error(site.node(server, "pve01"))
        assert error.reason is Reason.HOST_KEY_CHANGED
        assert server.logins == 0

    def test_changed_host_key_error_shows_both_fingerprints_and_the_line_to_remove(self, site: Site) -> None:
        server = site.server("stranger")
        error, elapsed = login_error(site.node(server))
        assert error.reason is Reason.HOST_KEY_CHANGED
        assert HOST_KEYS["stranger"].fingerprint in error.message
        assert f"{HOST_KEYS['pve01'].fingerprint} (ecdsa-sha2-nistp256, line 1)" in error.message
        assert f"remove line 1 of {site.known_hosts}" in error.hint
        assert "run: fab -H pve01 cluster.trust" in error.hint
        assert server.logins == 0
        assert elapsed < SLACK

    def test_ssh_login_is_refused_if_the_host_key_is_revoked(self, site: Site) -> None:
        server = site.server()
        key = HOST_KEYS["pve01"]
        with site.known_hosts.open("a") as file:
            file.write(f"@revoked * {key.get_name()} {key.get_base64()}\n")
        error, _ = login_error(site.node(server))
        assert error.reason is Reason.HOST_KEY_CHANGED
        assert "is revoked in" in error.message

    def test_login_error_names_an_invalid_known_hosts_line_if_the_node_has_no_key(self, site: Site) -> None:
        site.known_hosts.write_text("pve01 ssh-ed25519 nonsense\n")
        error, _ = login_error(site.node(site.server()))
        assert error.reason is Reason.HOST_KEY_UNKNOWN
        assert "line 1: the key does not match" in error.message

    def test_invalid_known_hosts_line_does_not_block_a_node_with_a_valid_key(self, site: Site) -> None:
        site.known_hosts.write_text("nonsense\n" + site.known_hosts.read_text())
        assert site.node(site.server()).run(("true",), timeout=5).exit == 0

    def test_pinned_rsa_host_key_is_accepted_and_a_key_of_another_type_is_refused(self, site: Site) -> None:
        server = site.server()
        rsa = paramiko.RSAKey.generate(2048)
        site.known_hosts.write_text(f"pve01 {rsa.get_name()} {rsa.get_base64()}\n")
        with_both = SshServer(rsa)
        site.servers.append(with_both)
        assert site.node(with_both).run(("true",), timeout=5).exit == 0
        error, _ = login_error(site.node(server))
        assert error.reason is Reason.HOST_KEY_CHANGED


def test_default_transport_ignores_the_users_ssh_and_fabric_configuration(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = site.directory / "home"
    (home / ".ssh").mkdir(parents=True)
    (home / ".ssh/config").write_text("Host *\n  User nobody\n  HostName 127.0.0.2\n  ProxyCommand false\n")
    (home / ".fabric.yaml").write_text("run:\n  pty: true\n  dry: true\ngateway: nowhere\nuser: nobody\n")
    monkeypatch.setenv("HOME", str(home))
    server = site.server()
    node = site.node(server)
    assert node.run(("echo", "plain"), timeout=5).stdout == b"plain\n"
    assert node.open_connection is not None
    assert node.open_connection.transport.get_username() == "root"


def test_ssh_connection_prefers_the_aes_gcm_cipher(site: Site) -> None:
    node = site.node(site.server())
    node.run(("true",), timeout=5)
    assert node.open_connection is not None
    assert node.open_connection.transport.remote_cipher == "aes128-gcm@openssh.com"


class TestTrust:
    def test_login_succeeds_after_fetching_and_pinning_the_host_key(self, site: Site) -> None:
        server = site.server()
        site.known_hosts.unlink()
        key = hostkeys.fetch_host_key(site.entry("pve01", server.endpoint))
        assert (key.name, key.fingerprint) == ("pve01", HOST_KEYS["pve01"].fingerprint)
        assert known_hosts.append(site.known_hosts, key)
        assert site.node(server).run(("true",), timeout=5).exit == 0
        assert server.logins == 1

    def test_host_key_is_fetched_from_an_alternative_address_if_the_first_refuses(self, site: Site) -> None:
        entry = site.entry("pve01", closed_port(), site.server().endpoint)
        assert hostkeys.fetch_host_key(entry).base64 == HOST_KEYS["pve01"].get_base64()

    def test_fetching_a_host_key_from_a_closed_port_reports_connection_refused(self, site: Site) -> None:
        with pytest.raises(Unreachable) as caught:
            hostkeys.fetch_host_key(site.entry("pve01", closed_port()))
        assert caught.value.reason is Reason.REFUSED


class TestRefusals:
    def test_login_to_a_closed_port_fails_quickly_with_a_hint_to_start_sshd(self, site: Site) -> None:
        endpoint = closed_port()
        error, elapsed = login_error(site.connect(site.entry("pve01", endpoint))[0])
        assert error.reason is Reason.REFUSED
        assert error.message == f"pve01 is unreachable: {endpoint}: connection refused (sshd is not listening)"
        assert error.tried == (str(endpoint),)
        assert "systemctl start ssh" in error.hint
        assert elapsed < SLACK

    def test_login_to_an_unresolvable_host_name_reports_the_resolution_failure(self, site: Site) -> None:
        error, _ = login_error(site.connect(site.entry("pve01", Endpoint("no-such-host.invalid", 22)))[0])
        assert error.reason is Reason.NAME
        assert "no-such-host.invalid:22: cannot resolve" in error.message

    def test_login_times_out_if_the_tcp_handshake_gets_no_response(self, site: Site) -> None:
        with socket.socket() as full:
            full.bind(("127.0.0.1", 0))
            full.listen(0)
            endpoint = Endpoint("127.0.0.1", full.getsockname()[1])
            fillers = [socket.socket() for _ in range(4)]
            for filler in fillers:
                filler.setblocking(False)
                filler.connect_ex((endpoint.host, endpoint.port))
            error, elapsed = login_error(site.connect(site.entry("pve01", endpoint), seconds=0.6)[0])
            for filler in fillers:
                filler.close()
        assert error.reason is Reason.TIMEOUT
        assert f"{endpoint}: SSH connection timed out" in error.message
        assert "console or BMC" in error.hint
        assert 0.5 < elapsed < 0.6 + SLACK

    @pytest.mark.parametrize(
        ("greeting", "reason", "message"),
        [
            ("silent", Reason.NO_BANNER, "TCP connection accepted, but no SSH banner received"),
            ("close", Reason.CLOSED, "SSH connection closed before authentication"),
        ],
    )
    def test_login_without_an_ssh_banner_distinguishes_silence_from_a_closed_connection(
        self, site: Site, greeting: str, reason: Reason, message: str
    ) -> None:
        error, elapsed = login_error(site.node(site.server(greeting=greeting), seconds=0.8))
        assert error.reason is reason
        assert message in error.message
        assert elapsed < 0.8 + SLACK

    @pytest.mark.parametrize(
        ("login", "seconds", "reason", "message", "hint"),
        [
            ("reject", 5.0, Reason.AUTH_REJECTED, "SSH key rejected (permission denied)", "node.prepare"),
            (
                "hang",
                1.5,
                Reason.AUTH_TIMEOUT,
                "SSH authentication timed out",
                "is overloaded, or pmxcfs (/etc/pve), which holds authorized_keys, hangs",
            ),
            ("close", 5.0, Reason.CLOSED, "SSH connection closed during authentication", "console or BMC"),
        ],
    )
    def test_rejected_hung_and_closed_authentication_each_have_their_own_error_and_hint(
        self, site: Site, login: str, seconds: float, reason: Reason, message: str, hint: str
    ) -> None:
        error, elapsed = login_error(site.node(site.server(login=login), seconds=seconds))
        assert error.reason is reason
        assert message in error.message
        assert hint in error.hint
        assert elapsed < seconds + SLACK

    def test_missing_private_key_fails_the_login_before_connecting(self, site: Site) -> None:
        server = site.server()
        site.identity.unlink()
        error, _ = login_error(site.node(server))
        assert error.reason is Reason.KEY_FILE
        assert error.message == f"pve01 is unreachable: the private key {site.identity} does not exist"
        assert server.peak_concurrent_logins == 0

    def test_passphrase_of_an_encrypted_key_is_requested_once_for_all_nodes(self, site: Site) -> None:
        key = paramiko.ECDSAKey.generate()
        key.write_private_key_file(str(site.identity), password="open sesame")
        asked: list[Path] = []

        def passphrase(path: Path) -> str:
            asked.append(path)
            return "open sesame"

        entries = [site.entry(name, site.server(name).endpoint) for name in ("pve01", "pve02", "pve03")]
        nodes = site.connect(*entries, passphrase=passphrase)
        assert asked == [site.identity]
        assert [node.run(("true",), timeout=5).exit for node in nodes] == [0, 0, 0]
        assert asked == [site.identity]

    def test_repeated_login_after_a_rejected_key_reports_the_same_reason(self, site: Site) -> None:
        node = site.node(site.server(login="reject"))
        first, _ = login_error(node)
        again, _ = login_error(node)
        assert first.reason is again.reason is Reason.AUTH_REJECTED
