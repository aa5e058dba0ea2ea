"""Tests that certificate procedures skip nodes that are listed in hosts.toml but have not joined the cluster."""

from __future__ import annotations

from typing import Any

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.features.certificates.acme import AddAcmePlugin, RegisterAcmeAccount
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.certificates.sources.acme import STAGING
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World


@pytest.mark.parametrize(
    ("procedure", "nodes"),
    [
        (RenewCertificates(), {"pve01", "pve02"}),
        (RenewCertificates(authority=True), {"pve01", "pve02"}),
        (RegisterAcmeAccount(account="new", contact="a@example.com", directory=STAGING), {"pve01"}),
        (AddAcmePlugin(plugin="new", api="cf", data="cf.env"), {"pve01"}),
    ],
)
def test_certificate_and_acme_procedures_run_only_on_cluster_members(procedure: Any, nodes: set[str]) -> None:
    world = World(2)
    world.add_standalone_node("pve03")
    world.listed = ["pve03", "pve01", "pve02"]

    report = run_change(fleet_of(world), procedure, ChangeOptions(plan=True))

    assert isinstance(report, PlanReport)
    assert report.refusals == ()
    assert {line.partition(":")[0] for step in report.steps for line in step.commands} == nodes


def test_renew_certs_refuses_a_named_node_that_has_not_joined_the_cluster() -> None:
    world = World(2)
    world.add_standalone_node("pve03")

    report = run_change(fleet_of(world), RenewCertificates(("pve03",)), ChangeOptions(plan=True))

    assert isinstance(report, PlanReport)
    assert report.refusals == ("pve03 is not in the cluster yet; the node receives its certificate when it joins",)
