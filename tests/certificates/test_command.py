"""What is wrong with a command line about certificates is said before anything is looked at."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.certificates import command as certificates
from pvefleet.core.errors import UsageError
from pvefleet.fleet.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.tls import write_self_signed
from tests.support.world import World


class NextWeek(Environment):
    """By then the certificate has ended."""

    def clock(self) -> float:
        """Return a time that is a week ahead."""
        return Environment.clock(self) + 7 * 86400


def test_a_certificate_that_has_ended_is_not_set(tmp_path: Path) -> None:
    pem, fleet = str(write_self_signed(tmp_path / "pve01.pem")), fleet_of(World(2), "pve01")

    assert certificates.set_certificate(fleet, pem, pem).node == "pve01"
    with pytest.raises(UsageError, match="has expired"):
        certificates.set_certificate(replace(fleet, environment=NextWeek({}, False)), pem, pem)


def test_a_new_authority_is_for_all_nodes() -> None:
    assert certificates.renew_certificates(fleet_of(World(2)), authority=True).authority
    with pytest.raises(UsageError, match="cannot use --authority with -H"):
        certificates.renew_certificates(fleet_of(World(2), "pve01"), authority=True)
