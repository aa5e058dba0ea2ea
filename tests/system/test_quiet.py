"""A healthy cluster is quiet: whatever ordinary thing has just happened there, status and check warn of nothing."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from tests.lab.pve.holding import Shell
from tests.support.changing import Changing
from tests.support.labs import everywhere, shared
from tests.support.scenarios.lab_check import TRUE_OF_THE_MACHINE
from tests.system.conftest import FIRST_BLOCK, Operator, Ran

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

WAIVED = """\
[[waiver]]
code = "{code}"
subject = "{subject}"
owner = "a test"
reason = "it is off on purpose"
expires = 2099-01-01
"""


@pytest.fixture
def lab_cluster(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """Three nodes to which nobody has done anything else: what was done in the last hour counts."""

    def start() -> Lab:
        folder = tmp_path_factory.mktemp("quiet")
        lab = Lab.up(folder, nodes=3, block=free_block(FIRST_BLOCK), ha=False, tied=True)
        for node in lab.names:
            Shell(lab).until(node, "test -e /etc/pve/local/pve-ssl.pem && ! corosync-cfgtool -n | grep -q 'mtu: 469$'")
        return lab

    return shared("quiet", start)


def reboot(lab: Lab, _hosts: Path, _folder: Path) -> None:
    before = {row["name"]: row["boots"] for row in lab.status()["nodes"]}["pve02"]
    lab.exec("pve02", ["reboot"])
    while {row["name"]: row["boots"] for row in lab.status()["nodes"]}["pve02"] == before:
        pass
    lab.settle()


def restart_corosync(_lab: Lab, hosts: Path, folder: Path) -> None:
    code, _, err = Changing(hosts, folder, "cluster.restart-corosync", "--yes").end()
    assert code == 0, err


def switch_ha_off(lab: Lab, _hosts: Path, _folder: Path) -> None:
    assert {code for code, _, _ in everywhere(lab, "systemctl", "disable", "--now", "pve-ha-crm", "pve-ha-lrm")} == {0}


ORDINARY: dict[str, Callable[[Lab, Path, Path], None]] = {
    "it has just booted": lambda *_: None,
    "a node was rebooted": reboot,
    "corosync was restarted everywhere": restart_corosync,
    "ha was switched off": switch_ha_off,
}


def warnings(ran: Ran) -> list[tuple[str, str]]:
    found = [one for one in ran.document["findings"] if one["severity"] != "info"]
    return [(one["code"], one["subject"]) for one in found if one["code"] not in TRUE_OF_THE_MACHINE]


def calm(ran: Ran) -> int:
    """The exit code of a healthy cluster on this machine, which may be slow."""
    return 4 if any(code in TRUE_OF_THE_MACHINE for code, _ in ran.findings) else 0


@pytest.mark.parametrize("after", ORDINARY)
def test_nothing_is_warned_of(lab_cluster: Lab, tmp_path: Path, after: str) -> None:
    operator = Operator(lab_cluster.hosts_toml)
    ORDINARY[after](lab_cluster, operator.hosts, tmp_path)

    for report in ("cluster.status", "cluster.check"):
        ran = operator.fab(report, "--json")
        assert (report, ran.exit, warnings(ran)) == (report, calm(ran), [])


def test_nor_of_one_host_on_its_own(tmp_path_factory: pytest.TempPathFactory, tmp_path: Path) -> None:
    def start() -> Lab:
        folder = tmp_path_factory.mktemp("alone")
        return Lab.up(folder, nodes=2, block=free_block(FIRST_BLOCK), blank=True, tied=True)

    lab = shared("alone", start)
    Shell(lab).until("pve01", "test -e /etc/pve/local/pve-ssl.pem")
    hosts = lab.hosts_toml.with_name("one.toml")
    hosts.write_text(lab.hosts_toml.read_text().partition("\n[clusters.lab.nodes.pve02]")[0])

    for report in ("cluster.status", "cluster.check"):
        ran = Operator(hosts).fab(report, "--json")
        assert (report, ran.exit, warnings(ran)) == (report, calm(ran), [])


def test_nor_of_a_node_that_is_off_on_purpose(lab_cluster: Lab, tmp_path: Path) -> None:
    """What its being off brings about is waived with it."""
    operator, waivers = Operator(lab_cluster.hosts_toml), tmp_path / "waivers.toml"
    lab_cluster.exec("pve03", ["poweroff"])
    while lab_cluster.status()["nodes"][2]["state"] != "off":
        pass
    Shell(lab_cluster).until("pve01", "corosync-quorumtool -s | grep -q 'Total votes: *2'")

    found = warnings(operator.fab("cluster.check", "--json"))
    waivers.write_text("".join(WAIVED.format(code=code, subject=subject) for code, subject in found))
    ran = operator.fab("cluster.check", "--waivers", str(waivers), "--json")

    assert found[0] == ("NOD-E-0001", "pve03")
    assert (ran.exit, warnings(ran)) == (calm(ran), [])
    lab_cluster.start("pve03")
    lab_cluster.settle()
