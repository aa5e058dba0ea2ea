"""Tests that the certificate commands reject invalid arguments before they read any node."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.certificates import command as certificates
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.tls import write_self_signed


class NextWeek(Environment):
    """An environment whose clock is past the expiry of the test certificate."""

    def clock(self) -> float:
        """Return a time that is a week ahead."""
        return Environment.clock(self) + 7 * 86400


def test_cert_set_rejects_an_expired_certificate(tmp_path: Path) -> None:
    pem, fleet = str(write_self_signed(tmp_path / "pve01.pem")), fleet_of(World(2), "pve01")

    assert certificates.set_certificate(fleet, pem, pem).node == "pve01"
    with pytest.raises(UsageError, match="has expired"):
        certificates.set_certificate(replace(fleet, environment=NextWeek({}, False)), pem, pem)


def test_renew_certs_rejects_a_new_ca_when_only_some_nodes_are_selected() -> None:
    assert certificates.renew_certificates(fleet_of(World(2)), authority=True).authority
    with pytest.raises(UsageError, match="cannot use --authority with -H"):
        certificates.renew_certificates(fleet_of(World(2), "pve01"), authority=True)
