"""What the nodes order at an ACME authority, and with whose accounts."""

from __future__ import annotations

from pvefleet.certificates.acme_checks import acme_report
from pvefleet.facts.acme import ACME, STAGING
from pvefleet.facts.certificates import CERTIFICATES
from tests.support.world import World


def test_accounts_are_the_clusters_not_those_of_a_node_that_is_still_to_join() -> None:
    world = World(2)
    world.newcomer("pve03").overrides["acme"] = (0, f"account own {STAGING}\n", "")
    for name in ("pve01", "pve02"):
        world[name].overrides["acme"] = (0, f"account shared {STAGING}\n", "")
    world.listed = ["pve03", "pve01", "pve02"]

    report = acme_report(world.facts(ACME, CERTIFICATES))

    assert [one.name for one in report.accounts] == ["shared"]
