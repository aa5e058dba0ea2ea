"""Tests for finding an SSH route to a node within the connect timeout: alternative addresses, gateways and peers."""

from __future__ import annotations

import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.inventory import Endpoint, GatewayEntry, Inventory
from pvefleet.transport.addresses import addresses_from_peers, direct_addresses
from pvefleet.transport.ssh.connect import fetch_node_host_key
from pvefleet.transport.ssh.node import SshNode
from tests.support.scenarios.closed_ports import closed_port
from tests.support.ssh_site import HOST_KEYS, Site

pytestmark = pytest.mark.clocked

Reason = UnreachableReason
SLACK = 2.0
"""Extra seconds for a busy test host. Without the tested behaviour, the call would take much longer or hang."""
ROOT = Path(__file__).parents[2]
LINK = Endpoint("10.77.0.1", 22)


def timed_login(node: SshNode) -> float:
    start = time.monotonic()
    assert node.run(("true",), timeout=5).exit == 0
    return time.monotonic() - start


def login_error(node: SshNode) -> tuple[Unreachable, float]:
    start = time.monotonic()
    with pytest.raises(Unreachable) as caught:
        node.run(("true",), timeout=5)
    return caught.value, time.monotonic() - start


class TestAddresses:
    def test_direct_route_tries_the_corosync_link_addresses_last_with_the_ssh_port(self, site: Site) -> None:
        entry = site.entry("n", Endpoint("n.example", 2022), Endpoint("b", 22), links=("10.0.2.1", "n.example"))
        assert direct_addresses(entry) == (Endpoint("n.example", 2022), Endpoint("b", 22), Endpoint("10.0.2.1", 2022))

    def test_route_through_a_peer_tries_the_corosync_link_addresses_first(self, site: Site) -> None:
        entry = site.entry("n", Endpoint("n.example", 2022), links=("10.0.2.1",))
        assert addresses_from_peers(entry) == (Endpoint("10.0.2.1", 2022), Endpoint("n.example", 2022))

    @pytest.mark.parametrize("loopback", ["127.77.1.1", "localhost", "::1"])
    def test_node_with_a_loopback_address_uses_its_link_addresses_only_through_peers(
        self, site: Site, loopback: str
    ) -> None:
        entry = site.entry("n", Endpoint(loopback, 2222), links=("10.77.0.1",))
        assert direct_addresses(entry) == (Endpoint(loopback, 2222),)
        assert addresses_from_peers(entry) == (LINK,)


class TestAlternatives:
    def test_alternative_address_is_not_contacted_if_the_first_address_works(self, site: Site) -> None:
        first, second = site.server(), site.server()
        node = site.connect(site.entry("pve01", first.endpoint, second.endpoint))[0]
        timed_login(node)
        assert (node.via, second.peak_concurrent_logins) == (str(first.endpoint), 0)

    def test_next_address_is_tried_immediately_after_a_refused_connection(self, site: Site) -> None:
        server = site.server()
        node = site.connect(site.entry("pve01", closed_port(), closed_port(), server.endpoint))[0]
        assert timed_login(node) < SLACK
        assert node.via == str(server.endpoint)

    def test_next_address_is_tried_after_half_a_second_without_a_tcp_response(self, site: Site) -> None:
        with socket.socket() as full:
            full.bind(("127.0.0.1", 0))
            full.listen(0)
            address = full.getsockname()
            with socket.create_connection(address):
                server = site.server()
                node = site.connect(site.entry("pve01", Endpoint(*address), server.endpoint))[0]
                assert 0.4 < timed_login(node) < 0.5 + SLACK
        assert node.via == str(server.endpoint)

    def test_next_address_is_tried_after_two_seconds_without_an_ssh_banner(self, site: Site) -> None:
        silent, server = site.server(greeting="silent"), site.server()
        node = site.connect(site.entry("pve01", silent.endpoint, server.endpoint), seconds=7)[0]
        assert 1.9 < timed_login(node) < 2.0 + SLACK
        assert node.via == str(server.endpoint)

    def test_next_address_is_not_tried_if_the_ssh_banner_arrives_after_one_second(self, site: Site) -> None:
        slow, other = site.server(greeting="slow"), site.server()
        timed_login(site.connect(site.entry("pve01", slow.endpoint, other.endpoint))[0])
        assert other.peak_concurrent_logins == 0

    def test_connection_that_sshd_closes_immediately_is_retried_once(self, site: Site) -> None:
        full = site.server(full=1)
        timed_login(site.node(full))
        overfull = site.server(full=2)
        error, _ = login_error(site.node(overfull))
        assert error.reason is Reason.CLOSED
        assert overfull.logins == 0

    def test_next_address_is_not_tried_while_authentication_hangs_on_the_first(self, site: Site) -> None:
        hanging, other = site.server(login="hang"), site.server()
        node = site.connect(site.entry("pve01", hanging.endpoint, other.endpoint), seconds=2.5)[0]
        error, _ = login_error(node)
        assert error.reason is Reason.AUTH_TIMEOUT
        assert other.peak_concurrent_logins == 0

    @pytest.mark.parametrize("login", ["reject"])
    def test_next_address_is_not_tried_after_the_ssh_key_was_rejected(self, site: Site, login: str) -> None:
        strict, other = site.server(login=login), site.server()
        error, elapsed = login_error(site.connect(site.entry("pve01", strict.endpoint, other.endpoint))[0])
        assert error.reason is Reason.AUTH_REJECTED
        assert error.tried == (str(strict.endpoint),)
        assert other.peak_concurrent_logins == 0
        assert elapsed < SLACK

    def test_next_address_is_not_tried_after_a_host_key_mismatch(self, site: Site) -> None:
        stranger, other = site.server("stranger"), site.server()
        error, _ = login_error(site.connect(site.entry("pve01", stranger.endpoint, other.endpoint))[0])
        assert error.reason is Reason.HOST_KEY_CHANGED
        assert other.peak_concurrent_logins == 0

    def test_unreachable_error_has_the_most_informative_reason_and_lists_all_addresses(self, site: Site) -> None:
        refusing, silent = closed_port(), site.server(greeting="silent").endpoint
        error, _ = login_error(site.connect(site.entry("pve01", refusing, silent), seconds=1)[0])
        assert error.reason is Reason.NO_BANNER
        assert error.message.endswith(f"(also tried: {refusing})")
        assert error.tried == (str(refusing), str(silent))

    def test_pending_connection_is_closed_once_another_address_has_logged_in(self, site: Site) -> None:
        slow, fast = site.server(greeting="silent"), site.server()
        timed_login(site.connect(site.entry("pve01", slow.endpoint, fast.endpoint))[0])
        (client,) = slow._sockets
        client.settimeout(2)
        assert client.recv(100).startswith(b"SSH-")
        assert client.recv(100) == b""


class TestGateway:
    def gateway(self, site: Site, endpoint: Endpoint) -> GatewayEntry:
        return GatewayEntry("bastion", endpoint, "ops", site.identity)

    def test_nodes_behind_a_gateway_share_one_login_to_the_gateway(self, site: Site) -> None:
        names = ("pve01", "pve02", "pve03")
        inside = {name: Endpoint(f"10.0.1.{number}", 22) for number, name in enumerate(names, 1)}
        servers = {name: site.server(name) for name in names}
        routes = {(inside[name].host, 22): servers[name].endpoint for name in names}
        bastion = site.server("bastion", forwards=routes)
        entries = [site.entry(name, inside[name], gateway="bastion") for name in names]
        nodes = site.connect(*entries, gateways=(self.gateway(site, bastion.endpoint),))
        with ThreadPoolExecutor(3) as pool:
            assert [result.exit for result in pool.map(lambda n: n.run(("true",), timeout=5), nodes)] == [0, 0, 0]
        assert bastion.logins == 1
        assert [node.via for node in nodes] == [f"{inside[name]} via bastion" for name in names]

    def test_host_key_of_a_node_is_verified_when_connecting_through_a_gateway(self, site: Site) -> None:
        stranger = site.server("stranger")
        bastion = site.server("bastion", forwards={("10.0.1.1", 22): stranger.endpoint})
        entry = site.entry("pve01", Endpoint("10.0.1.1", 22), gateway="bastion")
        error, _ = login_error(site.connect(entry, gateways=(self.gateway(site, bastion.endpoint),))[0])
        assert error.reason is Reason.HOST_KEY_CHANGED

    def test_gateway_with_a_wrong_host_key_is_refused_before_the_login(self, site: Site) -> None:
        stranger = site.server("stranger")
        entry = site.entry("pve01", Endpoint("10.0.1.1", 22), gateway="bastion")
        error, _ = login_error(site.connect(entry, gateways=(self.gateway(site, stranger.endpoint),))[0])
        assert error.reason is Reason.GATEWAY
        assert "SSH gateway bastion is unreachable" in error.message
        assert stranger.logins == 0

    def test_all_nodes_behind_an_unresponsive_gateway_fail_within_one_connect_timeout(self, site: Site) -> None:
        silent = site.server("bastion", greeting="silent")
        entries = [site.entry(f"pve0{n}", Endpoint(f"10.0.1.{n}", 22), gateway="bastion") for n in (1, 2, 3)]
        nodes = site.connect(*entries, gateways=(self.gateway(site, silent.endpoint),), seconds=0.8)
        start = time.monotonic()
        with ThreadPoolExecutor(3) as pool:
            errors = [error for error, _ in pool.map(login_error, nodes)]
        assert time.monotonic() - start < 0.8 + SLACK
        assert {error.reason for error in errors} == {Reason.GATEWAY}
        assert len(silent._sockets) <= 2

    def test_at_most_eight_logins_go_through_a_gateway_at_the_same_time(self, site: Site) -> None:
        server = site.server("pve01")
        key = HOST_KEYS["pve01"]
        names = [f"n{number:02}" for number in range(16)]
        with site.known_hosts.open("a") as file:
            file.writelines(f"{name} {key.get_name()} {key.get_base64()}\n" for name in names)
        bastion = site.server("bastion", forwards={(f"10.0.1.{n}", 22): server.endpoint for n in range(16)})
        entries = [site.entry(f"n{n:02}", Endpoint(f"10.0.1.{n}", 22), gateway="bastion") for n in range(16)]
        nodes = site.connect(*entries, gateways=(self.gateway(site, bastion.endpoint),), seconds=30)
        with ThreadPoolExecutor(16) as pool:
            assert [result.exit for result in pool.map(lambda n: n.run(("true",), timeout=20), nodes)] == [0] * 16
        assert 1 < server.peak_concurrent_logins <= 8
        assert bastion.logins == 1

    def test_host_key_of_a_node_is_fetched_through_its_gateway(self, site: Site) -> None:
        server = site.server()
        bastion = site.server("bastion", forwards={("10.0.1.1", 22): server.endpoint})
        entry = site.entry("pve01", Endpoint("10.0.1.1", 22), gateway="bastion")
        gateways = (self.gateway(site, bastion.endpoint),)
        inventory = Inventory(site.directory / "hosts.toml", (), (), gateways, site.known_hosts)
        key = fetch_node_host_key(entry, inventory, passphrase=lambda _path: None)
        assert key.base64 == HOST_KEYS["pve01"].get_base64()
        assert (server.logins, bastion.logins) == (0, 1)

    def test_closing_the_last_node_behind_a_gateway_closes_the_gateway_connection(self, site: Site) -> None:
        server = site.server()
        bastion = site.server("bastion", forwards={("10.0.1.1", 22): server.endpoint})
        entry = site.entry("pve01", Endpoint("10.0.1.1", 22), gateway="bastion")
        node = site.connect(entry, gateways=(self.gateway(site, bastion.endpoint),))[0]
        timed_login(node)
        node.close()
        bastion._transports[0].join(5)
        assert not bastion._transports[0].is_active()


class TestRoutesThroughPeers:
    def test_unreachable_node_is_reached_through_the_open_connection_of_a_peer(self, site: Site) -> None:
        target = site.server("pve01")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): target.endpoint})
        cut_off = site.entry("pve01", closed_port(), links=(LINK.host,))
        node, peer = site.connect(cut_off, site.entry("pve02", peer_server.endpoint))
        timed_login(peer)
        timed_login(node)
        assert node.via == "10.77.0.1:22 via pve02"
        assert peer_server.logins == 1

    def test_a_rejected_login_is_not_repeated_through_a_peer_when_sshd_blocks_the_workstation(self, site: Site) -> None:
        direct, through_peer = site.server("pve01", login="reject"), site.server("pve01", login="reject")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): through_peer.endpoint})
        entry = site.entry("pve01", direct.endpoint, links=(LINK.host,))
        node, peer = site.connect(entry, site.entry("pve02", peer_server.endpoint))
        timed_login(peer)
        assert login_error(node)[0].reason is Reason.AUTH_REJECTED

        direct.behaviour.greeting = "close"
        assert [login_error(node)[0].reason for _ in range(2)] == [Reason.CLOSED] * 2
        assert through_peer.peak_concurrent_logins == 0

        direct.behaviour.greeting, direct.behaviour.login = through_peer.behaviour.greeting, "accept"
        timed_login(node)

    def test_a_node_that_is_only_reachable_through_a_peer_is_tried_again_after_a_rejection(self, site: Site) -> None:
        target = site.server("pve01", login="reject")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): target.endpoint})
        cut_off = site.entry("pve01", closed_port(), links=(LINK.host,))
        node, _ = site.connect(cut_off, site.entry("pve02", peer_server.endpoint))
        assert login_error(node)[0].reason is Reason.AUTH_REJECTED

        target.behaviour.login = "accept"
        timed_login(node)
        assert node.via == "10.77.0.1:22 via pve02"

    def test_peer_is_connected_on_demand_to_reach_a_node_and_closed_with_that_node(self, site: Site) -> None:
        target = site.server("pve01")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): target.endpoint})
        cut_off = site.entry("pve01", closed_port(), links=(LINK.host,))
        (node,) = site.connect(cut_off, peers=(cut_off, site.entry("pve02", peer_server.endpoint)))
        timed_login(node)
        assert node.via == "10.77.0.1:22 via pve02"
        node.close()
        peer_server._transports[0].join(5)
        assert not peer_server._transports[0].is_active()

    def test_no_peer_is_contacted_for_a_node_that_is_directly_reachable(self, site: Site) -> None:
        server, peer_server = site.server("pve01"), site.server("pve02")
        node, _ = site.connect(site.entry("pve01", server.endpoint), site.entry("pve02", peer_server.endpoint))
        timed_login(node)
        assert peer_server.peak_concurrent_logins == 0

    def test_host_key_of_a_node_is_verified_when_connecting_through_a_peer(self, site: Site) -> None:
        other = site.server("pve03")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): other.endpoint})
        cut_off = site.entry("pve01", closed_port(), links=(LINK.host,))
        node, peer = site.connect(cut_off, site.entry("pve02", peer_server.endpoint))
        timed_login(peer)
        error, _ = login_error(node)
        assert error.reason is Reason.HOST_KEY_CHANGED
        assert other.logins == 0

    def test_login_fails_immediately_if_the_node_and_all_its_peers_refuse_connections(self, site: Site) -> None:
        entries = [
            site.entry(name, closed_port(), links=(f"10.77.0.{n}",)) for n, name in enumerate(("pve01", "pve02"))
        ]
        nodes = site.connect(*entries)
        with ThreadPoolExecutor(2) as pool:
            results = list(pool.map(login_error, nodes))
        assert {error.reason for error, _ in results} == {Reason.REFUSED}
        assert max(elapsed for _, elapsed in results) < SLACK

    def test_login_fails_immediately_if_the_only_peer_prohibits_tcp_forwarding(self, site: Site) -> None:
        peer_server = site.server("pve02", forwards=None)
        cut_off = site.entry("pve01", closed_port(), links=(LINK.host,))
        node, peer = site.connect(cut_off, site.entry("pve02", peer_server.endpoint))
        timed_login(peer)
        error, elapsed = login_error(node)
        assert error.reason is Reason.REFUSED
        assert elapsed < SLACK

    def test_unreachable_error_lists_the_route_that_was_tried_through_a_peer(self, site: Site) -> None:
        peer_server = site.server("pve02")
        address = closed_port()
        node, peer = site.connect(
            site.entry("pve01", address, links=(LINK.host,)), site.entry("pve02", peer_server.endpoint)
        )
        timed_login(peer)
        error, _ = login_error(node)
        assert error.tried == (str(address), "10.77.0.1:22 via pve02")
        assert error.reason is Reason.REFUSED


class TestConnectTimeout:
    def test_short_connect_timeout_still_leaves_time_for_a_route_through_a_peer(self, site: Site) -> None:
        """Both addresses of the node accept the TCP connection but send no SSH banner."""
        silent = [site.server("pve01", greeting="silent") for _ in range(2)]
        target = site.server("pve01")
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): target.endpoint})
        cut_off = site.entry("pve01", *(server.endpoint for server in silent), links=(LINK.host,))
        node, peer = site.connect(cut_off, site.entry("pve02", peer_server.endpoint), seconds=3)
        timed_login(peer)

        timed_login(node)

        assert node.via == "10.77.0.1:22 via pve02"

    def test_all_routes_to_a_frozen_node_share_one_connect_timeout(self, site: Site) -> None:
        silent = [site.server("pve01", greeting="silent") for _ in range(3)]
        peer_server = site.server("pve02", forwards={(LINK.host, LINK.port): silent[2].endpoint})
        frozen = site.entry("pve01", silent[0].endpoint, silent[1].endpoint, links=(LINK.host,))
        node, peer = site.connect(frozen, site.entry("pve02", peer_server.endpoint), seconds=5)
        timed_login(peer)
        error, elapsed = login_error(node)
        assert error.reason is Reason.NO_BANNER
        assert error.tried == (*map(str, (silent[0].endpoint, silent[1].endpoint)), "10.77.0.1:22 via pve02")
        assert 4.8 < elapsed < 5 + SLACK

    def test_waiting_for_the_login_of_another_thread_counts_towards_the_connect_timeout(self, site: Site) -> None:
        node = site.node(site.server(greeting="silent"), seconds=1)
        with ThreadPoolExecutor(4) as pool:
            start = time.monotonic()
            results = list(pool.map(login_error, [node] * 4))
        assert time.monotonic() - start < 1 + SLACK
        assert {error.reason for error, _ in results} <= {Reason.NO_BANNER, Reason.TIMEOUT}

    def test_process_exits_promptly_and_quietly_after_a_login_to_a_frozen_node_times_out(self, site: Site) -> None:
        entry = site.entry("pve01", site.server(greeting="silent").endpoint)
        hosts = site.directory / "hosts.toml"
        hosts.write_text(
            f'[clusters.lab]\nidentity = "{site.identity}"\npolicy.connect_seconds = 0.5\n'
            f'nodes.pve01.address = "{entry.endpoint}"\n'
        )
        program = (
            "import sys, time\n"
            "from pathlib import Path\n"
            "from pvefleet.core.errors import Unreachable\n"
            "from pvefleet.transport.inventory import load_inventory\n"
            "from pvefleet.transport.ssh.connect import ssh_nodes\n"
            "inventory = load_inventory(Path(sys.argv[1]))\n"
            "node, = ssh_nodes(inventory.nodes, inventory, passphrase=lambda path: None)\n"
            "try:\n"
            "    node.run(('true',), timeout=5)\n"
            "except Unreachable as error:\n"
            "    print(error.reason, time.monotonic())\n"
        )
        process = subprocess.run(
            [sys.executable, "-c", program, str(hosts)], cwd=ROOT, capture_output=True, text=True, timeout=30
        )
        reason, failed_at = process.stdout.split()
        assert (reason, process.returncode, process.stderr) == ("no-banner", 0, "")
        assert time.monotonic() - float(failed_at) < SLACK
