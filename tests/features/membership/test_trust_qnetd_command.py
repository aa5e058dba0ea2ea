"""Test the command that lets root on each node log in to the QNetd server, and its result for each node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import ExitCode, NodeError, UsageError
from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.core.node import CommandResult
from pvefleet.features.access.trust.report import TrustReport
from pvefleet.features.membership.trust_qnetd_command import trust_qnetd
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World

SERVER = "192.0.2.9"
KEY, OTHER = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIone", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAItwo"


@dataclass
class SshScenario:
    """The SSH state of the nodes and the QNetd server.

    Attributes:
        host_keys: the server's host key as each node sees it. A node that cannot reach the server has no entry.
        accepted: the nodes whose root user may log in to the server.
        workstation_can_log_in: whether the workstation may log in to the server.
        unreachable_node: the name of an unreachable node.
    """

    host_keys: dict[str, str] = field(default_factory=lambda: {"pve01": KEY, "pve02": KEY})
    accepted: set[str] = field(default_factory=set)
    workstation_can_log_in: bool = True
    unreachable_node: str = ""


@dataclass
class FakeHost:
    """A fake node or QNetd server."""

    scenario: SshScenario
    name: str
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Emulate the three scripts of the command."""
        if self.name == self.scenario.unreachable_node or (
            self.name == SERVER and not self.scenario.workstation_can_log_in
        ):
            raise NodeError(self.name, f"{self.name}: permission denied")
        if argv[3] == "pvefleet-accept":
            self.scenario.accepted |= {line.rpartition("@")[2] for line in argv[4:]}
            return CommandResult(0, b"", b"")
        if argv[3] == "pvefleet-ask":
            host_key = self.scenario.host_keys.get(self.name)
            text = f"own ssh-rsa AAAAB3 root@{self.name}\n" + (f"server {SERVER} {host_key}\n" if host_key else "")
            return CommandResult(0, text.encode(), b"")
        assert argv[4:] == (SERVER, KEY)
        can_log_in = self.name in self.scenario.accepted
        return CommandResult(0, b"", b"") if can_log_in else CommandResult(75, b"root cannot log in\n", b"")

    def close(self) -> None:
        """Do nothing, because there is no connection to close."""


def run_trust_qnetd(scenario: SshScenario, directory: Path, *, address: str = SERVER, yes: bool = True) -> TrustReport:
    def open_hosts(entries: Sequence[NodeEntry]) -> tuple[FakeHost, ...]:
        return tuple(FakeHost(scenario, entry.name) for entry in entries)

    known_hosts = directory / "known_hosts"
    inventory = Inventory(path=directory / "hosts.toml", clusters=(), groups=(), gateways=(), known_hosts=known_hosts)
    fleet: Fleet = replace(fleet_of(World(2)), inventory=inventory, _open=open_hosts)
    return trust_qnetd(fleet, address, fingerprint="", yes=yes)


def states(report: TrustReport) -> dict[str, str]:
    return {row.node: str(row.state) for row in report.nodes}


def test_trust_qnetd_pins_the_server_key_and_authorizes_the_missing_nodes(tmp_path: Path) -> None:
    scenario = SshScenario(accepted={"pve02"})

    assert states(run_trust_qnetd(scenario, tmp_path)) == {SERVER: "added", "pve01": "added", "pve02": "known"}
    assert scenario.accepted == {"pve01", "pve02"}
    assert (tmp_path / "known_hosts").read_text() == f"{SERVER} {KEY}\n"
    assert set(states(run_trust_qnetd(scenario, tmp_path, yes=False)).values()) == {"known"}


def test_trust_qnetd_changes_nothing_until_the_operator_confirms_the_host_key(tmp_path: Path) -> None:
    scenario = SshScenario()

    report = run_trust_qnetd(scenario, tmp_path, yes=False)

    assert (states(report), report.exit_code) == ({SERVER: "declined"}, ExitCode.REFUSED)
    assert scenario.accepted == set()


def test_trust_qnetd_refuses_a_server_that_shows_different_host_keys_to_the_nodes(tmp_path: Path) -> None:
    scenario = SshScenario(host_keys={"pve01": KEY, "pve02": OTHER})

    assert states(run_trust_qnetd(scenario, tmp_path)) == {SERVER: "changed"}
    assert scenario.accepted == set()


def test_trust_qnetd_reports_a_server_that_no_node_can_reach(tmp_path: Path) -> None:
    assert states(run_trust_qnetd(SshScenario(host_keys={}), tmp_path)) == {SERVER: "unreachable"}


def test_trust_qnetd_reports_that_the_workstation_cannot_log_in_to_the_server(tmp_path: Path) -> None:
    report = run_trust_qnetd(SshScenario(accepted={"pve02"}, workstation_can_log_in=False), tmp_path)

    assert states(report) == {SERVER: "added", "pve01": "unreachable", "pve02": "known"}
    assert "could not log in to the QNetd server" in report.nodes[1].note
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_trust_qnetd_authorizes_the_other_nodes_when_one_node_is_unreachable(tmp_path: Path) -> None:
    assert states(run_trust_qnetd(SshScenario(unreachable_node="pve02"), tmp_path)) == {
        SERVER: "added",
        "pve01": "added",
        "pve02": "unreachable",
    }


def test_trust_qnetd_rejects_a_host_name_instead_of_an_ip_address(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="not a valid IP address"):
        run_trust_qnetd(SshScenario(), tmp_path, address="qnetd.example")
