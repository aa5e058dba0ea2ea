"""Letting the nodes' root log in to the server of a QDevice: whom it accepts, and what becomes of each node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from pvefleet.access.trust.report import TrustReport
from pvefleet.core.errors import ExitCode, NodeError, UsageError
from pvefleet.core.inventory import Inventory, NodeEntry
from pvefleet.core.node import CommandResult
from pvefleet.fleet.fleet import Fleet
from pvefleet.membership.trust_qnetd_command import trust_qnetd
from tests.support.fleets import fleet_of
from tests.support.world import World

SERVER = "192.0.2.9"
KEY, OTHER = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIone", "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAItwo"


@dataclass
class Site:
    """Nodes and a server that know whose keys it accepts.

    Attributes:
        shown: the host key that each node is shown; none for a node that does not reach it.
        accepted: the nodes whose root may log in.
        ours: may we?
        away: a node that cannot be reached.
    """

    shown: dict[str, str] = field(default_factory=lambda: {"pve01": KEY, "pve02": KEY})
    accepted: set[str] = field(default_factory=set)
    ours: bool = True
    away: str = ""


@dataclass
class Machine:
    """A node, or the server."""

    site: Site
    name: str
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Answer the three scripts."""
        if self.name == self.site.away or (self.name == SERVER and not self.site.ours):
            raise NodeError(self.name, f"{self.name}: permission denied")
        if argv[3] == "pvefleet-accept":
            self.site.accepted |= {line.rpartition("@")[2] for line in argv[4:]}
            return CommandResult(0, b"", b"")
        if argv[3] == "pvefleet-ask":
            shown = self.site.shown.get(self.name)
            text = f"own ssh-rsa AAAAB3 root@{self.name}\n" + (f"server {SERVER} {shown}\n" if shown else "")
            return CommandResult(0, text.encode(), b"")
        assert argv[4:] == (SERVER, KEY)
        able = self.name in self.site.accepted
        return CommandResult(0, b"", b"") if able else CommandResult(75, b"root cannot log in\n", b"")

    def close(self) -> None:
        """Nothing is open."""


def trusted(site: Site, folder: Path, *, address: str = SERVER, yes: bool = True) -> TrustReport:
    def opened(some: Sequence[NodeEntry]) -> tuple[Machine, ...]:
        return tuple(Machine(site, one.name) for one in some)

    known = folder / "known_hosts"
    inventory = Inventory(path=folder / "hosts.toml", clusters=(), groups=(), gateways=(), known_hosts=known)
    fleet: Fleet = replace(fleet_of(World(2)), inventory=inventory, _open=opened)
    return trust_qnetd(fleet, address, fingerprint="", yes=yes)


def states(report: TrustReport) -> dict[str, str]:
    return {row.node: str(row.state) for row in report.nodes}


def test_the_server_is_pinned_and_accepts_those_that_it_did_not_know(tmp_path: Path) -> None:
    site = Site(accepted={"pve02"})

    assert states(trusted(site, tmp_path)) == {SERVER: "added", "pve01": "added", "pve02": "known"}
    assert site.accepted == {"pve01", "pve02"}
    assert (tmp_path / "known_hosts").read_text() == f"{SERVER} {KEY}\n"
    assert set(states(trusted(site, tmp_path, yes=False)).values()) == {"known"}


def test_nothing_is_done_before_the_operator_agrees_to_its_key(tmp_path: Path) -> None:
    site = Site()

    report = trusted(site, tmp_path, yes=False)

    assert (states(report), report.exit_code) == ({SERVER: "declined"}, ExitCode.REFUSED)
    assert site.accepted == set()


def test_a_server_that_shows_the_nodes_different_keys_is_not_trusted(tmp_path: Path) -> None:
    site = Site(shown={"pve01": KEY, "pve02": OTHER})

    assert states(trusted(site, tmp_path)) == {SERVER: "changed"}
    assert site.accepted == set()


def test_one_that_nobody_reaches_is_said_to_be_so(tmp_path: Path) -> None:
    assert states(trusted(Site(shown={}), tmp_path)) == {SERVER: "unreachable"}


def test_where_we_cannot_log_in_ourselves_that_is_the_reason(tmp_path: Path) -> None:
    report = trusted(Site(accepted={"pve02"}, ours=False), tmp_path)

    assert states(report) == {SERVER: "added", "pve01": "unreachable", "pve02": "known"}
    assert "could not log in to the QNetd server" in report.nodes[1].note
    assert report.exit_code is ExitCode.STOPPED_MIDWAY


def test_a_node_that_is_away_keeps_no_other_from_it(tmp_path: Path) -> None:
    assert states(trusted(Site(away="pve02"), tmp_path)) == {
        SERVER: "added",
        "pve01": "added",
        "pve02": "unreachable",
    }


def test_a_name_is_no_address(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="not a valid IP address"):
        trusted(Site(), tmp_path, address="qnetd.example")
