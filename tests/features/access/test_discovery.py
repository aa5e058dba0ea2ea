"""Tests for ``cluster.discover`` against in-process SSH servers.

The task finds a cluster through one of its nodes, and adds it to hosts.toml without changing existing entries.
"""

from __future__ import annotations

import select
import shutil
import socket
import tomllib
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.cli.on_node import empty_fleet
from pvefleet.core.errors import PvefleetError, Unreachable
from pvefleet.core.inventory import Endpoint, NodeEntry
from pvefleet.features.access.discovery.command import discover
from pvefleet.features.access.discovery.inventory_plan import entry_for
from pvefleet.features.access.discovery.logins_command import open_cluster
from pvefleet.features.access.discovery.neighbours import Neighbour, Neighbours
from pvefleet.features.access.discovery.report import DiscoveryReport, DiscoveryState, Listed
from pvefleet.model.evidence.build_evidence import probe_targets
from pvefleet.transport.addresses import direct_addresses
from pvefleet.transport.environment import Environment
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.ssh.known_hosts import HostKey
from tests.features.access.discovered_cluster import Cluster
from tests.support.in_memory.world import World
from tests.support.scenarios.closed_ports import closed_port
from tests.support.ssh_client import isolated_defaults, path_with_own_ssh
from tests.support.ssh_site import HOST_KEYS, Site

pytestmark = pytest.mark.clocked

needs_ssh = pytest.mark.skipif(shutil.which("ssh") is None, reason="ssh is not installed")


@pytest.fixture
def hosts(site: Site, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the path of a hosts.toml that does not exist yet. No host key is pinned."""
    site.known_hosts.unlink()
    monkeypatch.setenv("HOME", str(site.directory))
    monkeypatch.setenv("PATH", path_with_own_ssh(site.directory / "config.ssh"))
    (site.directory / "config.ssh").write_text(isolated_defaults(site.directory))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return site.directory / "config/hosts.toml"


def run_discover(site: Site, hosts: Path, address: object, **options: object) -> DiscoveryReport:
    """Run ``cluster.discover`` as on a command line without a terminal."""
    defaults = {
        "user": "",
        "identity": str(site.identity),
        "gateway": "",
        "fingerprint": "",
        "plan": False,
        "yes": True,
    }
    environment = Environment({"PVEFLEET_HOSTS": str(hosts), "HOME": str(site.directory)}, False)
    return discover(empty_fleet(environment), str(address), **{**defaults, "as_json": True, **options})  # type: ignore[arg-type]


def test_discover_writes_all_members_and_their_host_keys_from_one_node_address(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    report = run_discover(site, hosts, cluster.first.endpoint)

    assert (report.cluster, report.state) == ("prod", DiscoveryState.WRITTEN)
    assert [(node.name, node.listed) for node in report.nodes] == [(name, Listed.NEW) for name in cluster.nodes]
    assert report.nodes[1].address == "127.0.0.12:22 via pve01"
    assert report.status is not None
    assert report.status.nodes_read == 3
    assert tomllib.loads(hosts.read_text()) == {
        "clusters": {
            "prod": {
                "identity": "~/id",
                "nodes": {
                    "pve01": {"address": str(cluster.first.endpoint), "links": ["127.0.0.11"]},
                    "pve02": {"address": "127.0.0.12", "links": ["127.0.0.12"], "direct": False},
                    "pve03": {"address": "127.0.0.13", "links": ["127.0.0.13"], "direct": False},
                },
            }
        }
    }
    pinned = dict(line.split(" ", 1) for line in hosts.with_name("known_hosts").read_text().splitlines())
    assert pinned == {name: f"{HOST_KEYS[name].get_name()} {HOST_KEYS[name].get_base64()}" for name in cluster.nodes}


@pytest.mark.parametrize("transport", ["fabric", pytest.param("openssh", marks=needs_ssh)])
def test_addresses_behind_a_port_forward_are_never_dialed_from_the_workstation(
    site: Site, hosts: Path, transport: str
) -> None:
    cluster = Cluster(site, 2)
    if transport == "openssh":
        config = site.directory / "config.ssh"
        config.write_text(f"Host *\n  CertificateFile {site.directory}/none-cert.pub\n{config.read_text()}")
    with socket.create_server((cluster.address("pve02"), 0)) as stranger:
        host, port = stranger.getsockname()
        cluster["pve01"].overrides["ssh-connection"] = (0, f"192.0.2.1 40000 {cluster.address('pve01')} {port}\n", "")
        cluster.first.behaviour.forwards = {(host, port): cluster.servers["pve02"].endpoint}

        report = run_discover(site, hosts, cluster.first.endpoint)

        member = load_inventory(hosts).nodes[1]
        assert (member.openssh is not None) == (transport == "openssh")
        assert report.nodes[1].address == f"{host}:{port} via pve01"
        assert report.status is not None
        assert report.status.nodes_read == 2
        assert probe_targets(member).from_here == ()

        cluster.first.close()
        fleet = open_cluster(empty_fleet(Environment({}, False)), load_inventory(hosts), "prod")
        with closing(fleet), pytest.raises(Unreachable, match="no other node served as a jump host"):
            fleet.nodes[1].run(("true",), timeout=5)

        assert select.select([stranger], [], [], 0)[0] == []


@pytest.mark.parametrize(
    ("dialed", "sshd", "port", "direct"),
    [
        (Endpoint("localhost", 2201), None, 22, False),
        (Endpoint("router.example.net", 2201), Endpoint("10.0.1.11", 22), 22, False),
        (Endpoint("203.0.113.5", 22), Endpoint("10.0.1.11", 22), 22, False),
        (Endpoint("192.168.50.11", 2222), Endpoint("192.168.50.11", 2222), 2222, True),
        (Endpoint("2001:DB8:0::11", 22), Endpoint("2001:db8::11", 22), 22, True),
        (Endpoint("pve01.example.net", 22), Endpoint("10.0.1.11", 22), 22, True),
        (Endpoint("10.0.1.11", 2222), None, 2222, True),
    ],
    ids=str,
)
def test_a_member_is_dialed_directly_unless_the_first_login_was_forwarded(
    dialed: Endpoint, sshd: Endpoint | None, port: int, direct: bool
) -> None:
    first, view = NodeEntry("pve01", "pve01", "", dialed), Neighbours("pve01", "prod", sshd=sshd)

    entry = entry_for(Neighbour("pve02", ((0, "10.0.1.12"),)), first, view)

    assert entry.endpoint == Endpoint("10.0.1.12", port)
    assert direct_addresses(entry) == ((entry.endpoint,) if direct else ())


def discover_error(site: Site, hosts: Path, address: object, **options: object) -> PvefleetError:
    """Return the error of a failing ``cluster.discover``, after checking that it wrote no file."""
    before = hosts.read_bytes() if hosts.exists() else None
    with pytest.raises(PvefleetError) as caught:
        run_discover(site, hosts, address, **options)
    assert (hosts.read_bytes() if hosts.exists() else None) == before
    assert not hosts.with_name("known_hosts").exists()
    return caught.value


def test_discover_with_plan_shows_the_new_hosts_toml_and_writes_nothing(site: Site, hosts: Path) -> None:
    report = run_discover(site, hosts, Cluster(site).first.endpoint, plan=True)

    assert (report.state, report.status, report.exit_code) == (DiscoveryState.WOULD, None, 0)
    assert "[clusters.prod.nodes.pve03]" in report.lines
    assert not hosts.parent.exists()


def test_repeated_discover_adds_a_new_member_and_keeps_manual_edits(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.leaves("pve03")
    run_discover(site, hosts, cluster.first.endpoint)
    assert run_discover(site, hosts, "pve01").state is DiscoveryState.SAME

    edited = f"# mine\n{hosts.read_text()}rpo = 1 # mine too".replace("rpo = 1", "pve_name = 'pve02'")
    hosts.write_text(edited)
    cluster.joins("pve03")
    report = run_discover(site, hosts, "pve01")

    assert [node.listed for node in report.nodes] == [Listed.SAME, Listed.SAME, Listed.NEW]
    assert [line for line in report.lines if line.startswith("-")] == []
    assert hosts.read_text().startswith(edited)
    assert load_inventory(hosts).nodes[2].identity == site.identity


def test_discover_reports_a_node_that_left_the_cluster_but_keeps_its_entry(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    run_discover(site, hosts, cluster.first.endpoint)
    cluster.leaves("pve03")

    report = run_discover(site, hosts, "pve02")

    assert (report.state, report.nodes[2].listed) == (DiscoveryState.SAME, Listed.NO_MEMBER)


def test_discover_adds_an_unreachable_member_with_the_address_from_its_peers(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.servers["pve03"].close()

    report = run_discover(site, hosts, cluster.first.endpoint)

    assert report.nodes[2].address == ""
    assert report.nodes[2].note.startswith("pve03 is unreachable: ")
    assert str(load_inventory(hosts).nodes[2].endpoint) == "127.0.0.13:22"


def test_discover_finds_all_members_through_a_node_with_an_outdated_corosync_conf(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    old = World(2, links=1, name="prod").generate_conf(2).replace("10.77.0.", "127.0.0.1")
    cluster["pve01"].overrides = {"conf-local": (0, old, ""), "conf-cluster": (0, old, "")}

    assert [node.name for node in run_discover(site, hosts, cluster.first.endpoint).nodes] == list(cluster.nodes)


def test_discover_without_pmxcfs_lists_the_other_members_but_does_not_trust_them(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].pmxcfs = "stopped"

    report = run_discover(site, hosts, cluster.first.endpoint)

    assert [node.address != "" for node in report.nodes] == [True, False, False]
    assert "cluster.trust" in report.nodes[1].note
    assert len(load_inventory(hosts).nodes) == 3


def test_discover_is_refused_if_two_nodes_have_different_host_keys_for_a_third(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.vouched["pve02", "pve03"] = "stranger"

    error = discover_error(site, hosts, cluster.first.endpoint)

    assert error.message.startswith("pve01 and pve02 have different SSH host keys for pve03")
    assert error.exit_code == 3


def test_discover_is_refused_on_a_host_without_proxmox_ve(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].overrides["pveversion"] = (127, "", "sh: 1: pveversion: not found")

    assert "127.0.0.1 is not a Proxmox VE" in discover_error(site, hosts, cluster.first.endpoint).message


def test_discover_on_a_standalone_node_is_refused_and_suggests_the_wizard(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].corosync = "absent"

    error = discover_error(site, hosts, cluster.first.endpoint)

    assert "is not in a cluster yet" in error.message
    assert "cluster.wizard" in error.hint


@pytest.mark.parametrize("options", [{"yes": False}, {"fingerprint": "SHA256:AAAA"}])
def test_discover_does_not_log_in_if_the_host_key_is_not_confirmed(
    site: Site, hosts: Path, options: dict[str, object]
) -> None:
    cluster = Cluster(site)
    error = discover_error(site, hosts, cluster.first.endpoint, **options)

    assert "is not trusted" in error.message
    assert (error.exit_code, cluster.first.logins) == (3, 0)


def test_discover_with_a_matching_fingerprint_still_asks_before_writing_hosts_toml(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    key = HostKey("", HOST_KEYS["pve01"].get_name(), HOST_KEYS["pve01"].get_base64())

    error = discover_error(site, hosts, cluster.first.endpoint, yes=False, fingerprint=key.fingerprint)

    assert (error.message, error.exit_code) == (
        f"{hosts} was not written: there is no terminal to ask for confirmation",
        3,
    )


def test_discover_refuses_a_node_name_used_in_another_cluster_and_suggests_an_alias(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    hosts.parent.mkdir()
    hosts.write_text('clusters.old.nodes.pve02.address = "127.0.0.99:1"\n')

    error = discover_error(site, hosts, cluster.first.endpoint)

    assert error.message == f"{hosts} already has a node named pve02, in cluster old"
    hosts.write_text(f"{hosts.read_text()}{error.hint.rpartition(': ')[2]}\n")
    assert {node.name for node in run_discover(site, hosts, cluster.first.endpoint).nodes} == {
        "pve01",
        "prod-pve02",
        "pve03",
    }
    assert {entry.name: entry.default for entry in load_inventory(hosts).clusters} == {"old": False, "prod": False}


def test_discover_is_refused_if_hosts_toml_has_a_different_cluster_of_the_same_name(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    hosts.parent.mkdir()
    hosts.write_text('clusters.prod.nodes.other.address = "127.0.0.99:1"\n')

    assert "has another cluster named prod" in discover_error(site, hosts, cluster.first.endpoint).message


def test_discovering_a_second_cluster_marks_the_existing_one_as_default(site: Site, hosts: Path) -> None:
    hosts.parent.mkdir()
    hosts.write_text('[clusters.old] # ours\nnodes.x.address = "127.0.0.99:1"\n')
    run_discover(site, hosts, Cluster(site).first.endpoint)

    assert [entry.default for entry in load_inventory(hosts).clusters] == [True, False]


def test_discover_adds_a_commented_out_bmc_line_for_a_node_that_reports_a_bmc(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve02"].overrides["bmc"] = (0, "10.0.9.12\n", "")

    report = run_discover(site, hosts, cluster.first.endpoint, plan=True)

    assert '# bmc = { type = "redfish", address = "10.0.9.12", user = "" }' in report.lines
    assert "10.0.9.12" in report.nodes[1].note


def test_discover_through_a_gateway_writes_the_gateway_to_hosts_toml(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    bastion = site.server("bastion", forwards=cluster.first.behaviour.forwards)

    run_discover(site, hosts, cluster.address("pve01"), gateway=f"ops@{bastion.endpoint}")

    inventory = load_inventory(hosts)
    assert [(gateway.name, gateway.user, gateway.endpoint) for gateway in inventory.gateways] == [
        ("127.0.0.1", "ops", bastion.endpoint)
    ]
    assert {node.gateway for node in inventory.nodes} == {"127.0.0.1"}
    assert "127.0.0.1 ecdsa" in inventory.known_hosts.read_text()


@needs_ssh
def test_discover_takes_address_jump_host_and_key_from_the_users_ssh_config(site: Site, hosts: Path) -> None:
    """The real ssh would read the configuration of the user who runs the tests, so it is given another file."""
    cluster = Cluster(site)
    bastion = site.server("bastion", forwards=cluster.first.behaviour.forwards)
    settings = [f"Host jump\nHostName 127.0.0.1\nPort {bastion.endpoint.port}\nUser ops\nIdentityFile {site.identity}"]
    settings += [f"Host box\nHostName {cluster.address('pve01')}\nProxyJump jump\nIdentityFile ~/.ssh/none"]
    settings += [f"Host box\nIdentityFile {site.identity}"]
    (site.directory / "config.ssh").write_text("\n".join(settings) + "\n")

    run_discover(site, hosts, "box", identity="")

    (gateway,) = load_inventory(hosts).gateways
    assert (gateway.name, gateway.user, gateway.endpoint, gateway.identity) == (
        "jump",
        "ops",
        bastion.endpoint,
        site.identity,
    )
    first = load_inventory(hosts).nodes[0]
    assert (first.user, str(first.endpoint), first.gateway) == ("root", "127.0.0.11:22", "jump")
    assert first.identity == site.identity


def test_discover_writes_no_identity_setting_for_a_default_ssh_key(site: Site, hosts: Path) -> None:
    (site.directory / ".ssh").mkdir()
    site.identity.rename(site.directory / ".ssh/id_ecdsa")

    run_discover(site, hosts, Cluster(site).first.endpoint, identity="")

    assert "identity" not in hosts.read_text()


def test_discover_exits_with_11_for_a_closed_port_and_2_for_an_invalid_address(site: Site, hosts: Path) -> None:
    assert discover_error(site, hosts, closed_port()).exit_code == 11
    assert discover_error(site, hosts, "10.0.1.11/24").exit_code == 2
