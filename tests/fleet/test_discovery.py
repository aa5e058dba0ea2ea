"""``cluster.discover`` on real SSH servers: what it finds by one node, and what it writes, or leaves alone."""

from __future__ import annotations

import shutil
import tomllib
from pathlib import Path

import pytest

from pvefleet.access.discovery.command import discover
from pvefleet.access.discovery.report import DiscoveryReport, DiscoveryState, Listed
from pvefleet.app.on_node import empty_fleet
from pvefleet.core.errors import PvefleetError
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.inventory import load_inventory
from pvefleet.fleet.ssh.hostkeys import HostKey
from tests.fleet.conftest import HOST_KEYS, Site
from tests.fleet.discovered_cluster import Cluster
from tests.support.scenarios.fleet_ssh_reach import closed_port
from tests.support.ssh_client import isolated_defaults, path_with_own_ssh
from tests.support.world import World

pytestmark = pytest.mark.clocked

needs_ssh = pytest.mark.skipif(shutil.which("ssh") is None, reason="there is no ssh here")


@pytest.fixture
def hosts(site: Site, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where there is no hosts.toml yet; nothing is pinned."""
    site.known_hosts.unlink()
    monkeypatch.setenv("HOME", str(site.folder))
    monkeypatch.setenv("PATH", path_with_own_ssh(site.folder / "config.ssh"))
    (site.folder / "config.ssh").write_text(isolated_defaults(site.folder))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    return site.folder / "config/hosts.toml"


def found(site: Site, hosts: Path, address: object, **options: object) -> DiscoveryReport:
    """Run it as on a command line without a terminal."""
    given = {"user": "", "identity": str(site.identity), "gateway": "", "fingerprint": "", "plan": False, "yes": True}
    environment = Environment({"PVEFLEET_HOSTS": str(hosts), "HOME": str(site.folder)}, False)
    return discover(empty_fleet(environment), str(address), **{**given, "as_json": True, **options})  # type: ignore[arg-type]


def test_one_node_is_enough(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    report = found(site, hosts, cluster.first.endpoint)

    assert (report.cluster, report.state) == ("prod", DiscoveryState.WRITTEN)
    assert [(one.name, one.listed) for one in report.nodes] == [(name, Listed.NEW) for name in cluster.nodes]
    assert report.nodes[1].address == "127.0.0.12:22 via pve01"
    assert report.status is not None
    assert report.status.nodes_read == 3
    assert tomllib.loads(hosts.read_text()) == {
        "clusters": {
            "prod": {
                "identity": "~/id",
                "nodes": {
                    "pve01": {"address": str(cluster.first.endpoint), "links": ["127.0.0.11"]},
                    "pve02": {"address": "127.0.0.12", "links": ["127.0.0.12"]},
                    "pve03": {"address": "127.0.0.13", "links": ["127.0.0.13"]},
                },
            }
        }
    }
    pinned = dict(line.split(" ", 1) for line in hosts.with_name("known_hosts").read_text().splitlines())
    assert pinned == {name: f"{HOST_KEYS[name].get_name()} {HOST_KEYS[name].get_base64()}" for name in cluster.nodes}


def refused(site: Site, hosts: Path, address: object, **options: object) -> PvefleetError:
    """Return why it ends without anything written."""
    before = hosts.read_bytes() if hosts.exists() else None
    with pytest.raises(PvefleetError) as ended:
        found(site, hosts, address, **options)
    assert (hosts.read_bytes() if hosts.exists() else None) == before
    assert not hosts.with_name("known_hosts").exists()
    return ended.value


def test_a_plan_shows_the_file_and_writes_nothing(site: Site, hosts: Path) -> None:
    report = found(site, hosts, Cluster(site).first.endpoint, plan=True)

    assert (report.state, report.status, report.exit_code) == (DiscoveryState.WOULD, None, 0)
    assert "[clusters.prod.nodes.pve03]" in report.lines
    assert not hosts.parent.exists()


def test_run_again_it_shows_what_has_changed_and_keeps_the_rest(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.leaves("pve03")
    found(site, hosts, cluster.first.endpoint)
    assert found(site, hosts, "pve01").state is DiscoveryState.SAME

    mine = f"# mine\n{hosts.read_text()}rpo = 1 # mine too".replace("rpo = 1", "pve_name = 'pve02'")
    hosts.write_text(mine)
    cluster.joins("pve03")
    report = found(site, hosts, "pve01")

    assert [one.listed for one in report.nodes] == [Listed.SAME, Listed.SAME, Listed.NEW]
    assert [line for line in report.lines if line.startswith("-")] == []
    assert hosts.read_text().startswith(mine)
    assert load_inventory(hosts).nodes[2].identity == site.identity


def test_a_node_that_has_left_is_told_and_stays(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    found(site, hosts, cluster.first.endpoint)
    cluster.leaves("pve03")

    report = found(site, hosts, "pve02")

    assert (report.state, report.nodes[2].listed) == (DiscoveryState.SAME, Listed.NO_MEMBER)


def test_a_dead_member_is_listed_with_what_the_others_know(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.servers["pve03"].close()

    report = found(site, hosts, cluster.first.endpoint)

    assert report.nodes[2].address == ""
    assert report.nodes[2].note.startswith("is unreachable: ")
    assert str(load_inventory(hosts).nodes[2].endpoint) == "127.0.0.13:22"


def test_a_node_that_slept_through_a_change_leads_to_the_others_all_the_same(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    old = World(2, links=1, name="prod")._conf(2).replace("10.77.0.", "127.0.0.1")
    cluster["pve01"].overrides = {"conf-local": (0, old, ""), "conf-cluster": (0, old, "")}

    assert [one.name for one in found(site, hosts, cluster.first.endpoint).nodes] == list(cluster.nodes)


def test_without_a_live_pmxcfs_nobody_vouches_for_the_others(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].pmxcfs = "stopped"

    report = found(site, hosts, cluster.first.endpoint)

    assert [one.address != "" for one in report.nodes] == [True, False, False]
    assert "cluster.trust" in report.nodes[1].note
    assert len(load_inventory(hosts).nodes) == 3


def test_two_nodes_that_vouch_for_different_keys(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.vouched["pve02", "pve03"] = "stranger"

    error = refused(site, hosts, cluster.first.endpoint)

    assert error.message.startswith("pve01 and pve02 have different SSH host keys for pve03")
    assert error.exit_code == 3


def test_what_is_no_proxmox_ve(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].overrides["pveversion"] = (127, "", "sh: 1: pveversion: not found")

    assert "127.0.0.1 is not a Proxmox VE" in refused(site, hosts, cluster.first.endpoint).message


def test_a_node_in_no_cluster(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster["pve01"].corosync = "absent"

    error = refused(site, hosts, cluster.first.endpoint)

    assert "is not in a cluster yet" in error.message
    assert "cluster.wizard" in error.hint


@pytest.mark.parametrize("options", [{"yes": False}, {"fingerprint": "SHA256:AAAA"}])
def test_a_host_key_that_nobody_agrees_to(site: Site, hosts: Path, options: dict[str, object]) -> None:
    cluster = Cluster(site)
    error = refused(site, hosts, cluster.first.endpoint, **options)

    assert "is not trusted" in error.message
    assert (error.exit_code, cluster.first.logins) == (3, 0)


def test_by_its_fingerprint_it_is_trusted_and_the_file_still_asked_about(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    key = HostKey("", HOST_KEYS["pve01"].get_name(), HOST_KEYS["pve01"].get_base64())

    error = refused(site, hosts, cluster.first.endpoint, yes=False, fingerprint=key.fingerprint)

    assert (error.message, error.exit_code) == (
        f"{hosts} was not written: there is no terminal to ask for confirmation",
        3,
    )


def test_a_name_that_another_cluster_has(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    hosts.parent.mkdir()
    hosts.write_text('clusters.old.nodes.pve02.address = "127.0.0.99:1"\n')

    error = refused(site, hosts, cluster.first.endpoint)

    assert error.message == f"{hosts} already has a node named pve02, in cluster old"
    hosts.write_text(f"{hosts.read_text()}{error.hint.rpartition(': ')[2]}\n")
    assert {one.name for one in found(site, hosts, cluster.first.endpoint).nodes} == {"pve01", "prod-pve02", "pve03"}
    assert {one.name: one.default for one in load_inventory(hosts).clusters} == {"old": False, "prod": False}


def test_another_cluster_of_the_same_name(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    hosts.parent.mkdir()
    hosts.write_text('clusters.prod.nodes.other.address = "127.0.0.99:1"\n')

    assert "has another cluster named prod" in refused(site, hosts, cluster.first.endpoint).message


def test_the_cluster_that_was_meant_without_a_name_still_is(site: Site, hosts: Path) -> None:
    hosts.parent.mkdir()
    hosts.write_text('[clusters.old] # ours\nnodes.x.address = "127.0.0.99:1"\n')
    found(site, hosts, Cluster(site).first.endpoint)

    assert [one.default for one in load_inventory(hosts).clusters] == [True, False]


def test_the_bmc_that_a_node_knows_is_a_line_to_complete(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    cluster.bmcs["pve02"] = "10.0.9.12"

    report = found(site, hosts, cluster.first.endpoint, plan=True)

    assert '# bmc = { type = "redfish", address = "10.0.9.12", user = "" }' in report.lines
    assert "10.0.9.12" in report.nodes[1].note


def test_through_a_gateway_which_is_written_down(site: Site, hosts: Path) -> None:
    cluster = Cluster(site)
    bastion = site.server("bastion", forwards=cluster.first.behaviour.forwards)

    found(site, hosts, cluster.address("pve01"), gateway=f"ops@{bastion.endpoint}")

    inventory = load_inventory(hosts)
    assert [(one.name, one.user, one.endpoint) for one in inventory.gateways] == [
        ("127.0.0.1", "ops", bastion.endpoint)
    ]
    assert {one.gateway for one in inventory.nodes} == {"127.0.0.1"}
    assert "127.0.0.1 ecdsa" in inventory.known_hosts.read_text()


@needs_ssh
def test_as_the_users_own_ssh_would(site: Site, hosts: Path) -> None:
    """The real ssh reads the settings of the user by whom the tests run: it is handed others."""
    cluster = Cluster(site)
    bastion = site.server("bastion", forwards=cluster.first.behaviour.forwards)
    settings = [f"Host jump\nHostName 127.0.0.1\nPort {bastion.endpoint.port}\nUser ops\nIdentityFile {site.identity}"]
    settings += [f"Host box\nHostName {cluster.address('pve01')}\nProxyJump jump\nIdentityFile ~/.ssh/none"]
    settings += [f"Host box\nIdentityFile {site.identity}"]
    (site.folder / "config.ssh").write_text("\n".join(settings) + "\n")

    found(site, hosts, "box", identity="")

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


def test_the_keys_that_ssh_offers_by_itself_need_no_line(site: Site, hosts: Path) -> None:
    (site.folder / ".ssh").mkdir()
    site.identity.rename(site.folder / ".ssh/id_ecdsa")

    found(site, hosts, Cluster(site).first.endpoint, identity="")

    assert "identity" not in hosts.read_text()


def test_where_nobody_answers(site: Site, hosts: Path) -> None:
    assert refused(site, hosts, closed_port()).exit_code == 11
    assert refused(site, hosts, "10.0.1.11/24").exit_code == 2
