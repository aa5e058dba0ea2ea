"""Tests for the report of ACME accounts and certificate orders."""

from __future__ import annotations

from pvefleet.features.certificates.acme_checks import acme_report
from pvefleet.features.certificates.sources.acme import ACME, STAGING
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from tests.support.in_memory.world import World


def test_the_acme_report_lists_the_cluster_accounts_and_not_those_of_an_unjoined_node() -> None:
    world = World(2)
    world.add_standalone_node("pve03").overrides["acme"] = (0, f"account own {STAGING}\n", "")
    for name in ("pve01", "pve02"):
        world[name].overrides["acme"] = (0, f"account shared {STAGING}\n", "")
    world.listed = ["pve03", "pve01", "pve02"]

    report = acme_report(world.facts(ACME, CERTIFICATES))

    assert [account.name for account in report.accounts] == ["shared"]
