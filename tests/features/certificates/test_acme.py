"""Tests for the ACME procedures: their commands, their refusals, and that no plan or journal contains a secret."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import encode
from pvefleet.engine.reports.runs import PlanReport, RunState
from pvefleet.features.certificates.acme import AddAcmePlugin, OrderCertificate, RegisterAcmeAccount
from pvefleet.features.certificates.command import register_acme_account
from pvefleet.features.certificates.sources.acme import PRODUCTION, STAGING
from tests.support.certificate_stage import make_certificate_stage
from tests.support.certificates import CUSTOM_CERTIFICATE, openssl_output
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

ACME = f"account staging {STAGING}\naccount default {PRODUCTION}\nplugin dns cloudflare\napi cf\n"
NAME = "pve01.example.com"
RUN = "20261121-032104-0001"


def make_world(settings: str = "", issuer: str = "") -> World:
    """Return three nodes with two ACME accounts. pve01 has *settings*, and a custom certificate if *issuer* is set."""
    world = World(3)
    for node in world.nodes.values():
        node.overrides["acme"] = (0, (settings if node.name == "pve01" else "") + ACME, "")
    if issuer:
        text = str(world.answer("pve01", "certificates")[1])
        world["pve01"].overrides["certificates"] = (
            0,
            openssl_output(CUSTOM_CERTIFICATE, mark="CD", issuer=issuer, name=NAME) + text,
            "",
        )
    return world


def plan(procedure: Any, world: World, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, world, accepts), accepts).report


def order(account: str = "", **domains: str) -> OrderCertificate:
    return OrderCertificate(
        node="pve01", account=account, domains={key.replace("_", "."): plugin for key, plugin in domains.items()}
    )


def test_an_acme_order_sets_the_account_and_domains_and_deletes_leftover_domains() -> None:
    before = "setting acme: account=default\nsetting acmedomain0: a.example.com\nsetting acmedomain1: b.example.com\n"

    report = plan(order("staging", pve01_example_com="cloudflare"), make_world(before))

    assert report.refusals == ()
    assert report.steps[0].commands == (
        "pve01: pvenode config set --acme account=staging "
        f"--acmedomain0 domain={NAME},plugin=cloudflare --delete acmedomain1",
    )
    assert report.steps[1].commands == ("pve01: pvenode acme cert order --force 1",)


def test_an_acme_order_without_domains_uses_the_domains_configured_on_the_node() -> None:
    before = f"setting acme: account=staging,domains={NAME}\n"

    report = plan(order("default"), make_world(before, issuer="CN=(STAGING) R10,O=(STAGING) Let's Encrypt"))

    assert report.refusals == ()
    assert report.steps[0].commands == (f"pve01: pvenode config set --acme account=default,domains={NAME}",)


def test_a_production_acme_order_requires_a_staging_certificate_or_an_accept() -> None:
    procedure = order("default", pve01_example_com="cloudflare")

    assert plan(procedure, make_world()).refusals == ("ACM-W-0001:pve01",)
    assert plan(procedure, make_world(), Accept("ACM-W-0001", "pve01", "tried by hand")).refusals == ()
    assert plan(procedure, make_world(issuer="CN=(STAGING) R10,O=(STAGING) Let's Encrypt")).refusals == ()
    assert plan(order("staging", pve01_example_com="cloudflare"), make_world()).refusals == ()


@pytest.mark.parametrize(
    ("procedure", "why"),
    [
        (order("other", pve01_example_com="cloudflare"), "ACME account other does not exist"),
        (order("staging", pve01_example_com="route53"), "ACME plugin route53 does not exist"),
        (order("staging"), "no ACME domain is configured for pve01"),
        (
            RegisterAcmeAccount(account="staging", contact="a@example.com", directory=STAGING),
            "ACME account staging already exists",
        ),
        (AddAcmePlugin(plugin="cloudflare", api="cf", data="cf.env"), "ACME plugin cloudflare already exists"),
    ],
)
def test_acme_plans_are_refused_for_a_missing_or_duplicate_account_plugin_or_domain(procedure: Any, why: str) -> None:
    assert [why in refusal for refusal in plan(procedure, make_world()).refusals] == [True]


def test_the_acme_register_plan_states_that_the_terms_of_service_are_accepted() -> None:
    report = plan(RegisterAcmeAccount(account="new", contact="a@example.com", directory=STAGING), make_world())

    assert "accept the CA's terms of service" in report.steps[0].title
    assert report.steps[0].commands == (
        f"pve01: pvenode acme account register new a@example.com --directory {STAGING}",
    )


def test_an_acme_plugin_journal_and_plan_refer_to_the_data_file_but_not_its_contents() -> None:
    plugin = AddAcmePlugin(plugin="new", api="cf", data="cf.env")

    assert json.dumps(encode(plugin)) == '{"plugin": "new", "api": "cf", "data": "cf.env", "delay": 30}'
    assert plan(plugin, make_world()).steps[0].commands == (
        "pve01: pvenode acme plugin add dns new --api cf --data FILE --validation-delay 30",
    )


@pytest.mark.slow
def test_acme_plugin_secrets_are_stored_only_in_pmxcfs_and_removed_by_undo(tmp_path: Path) -> None:
    stage, plugin = make_certificate_stage(tmp_path / "stage"), AddAcmePlugin(plugin="new", api="cf", data="cf.env")
    site = replace(stage.process("one", kill_at=None).run_context(), read_secret=lambda _name: b"CF_Token=hunter2")

    def files_with_secret() -> list[str]:
        files = (path for path in stage.root.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes())
        in_pmxcfs = [f"pve/{path}" for path, text in stage.world.shared.files.items() if "hunter2" in text]
        on_disk = (str(path.relative_to(stage.root)) for path in files)
        return [*in_pmxcfs, *(path for path in on_disk if not path.startswith("pve/"))]

    assert runs.start(planning.plan(plugin, facts_for(plugin, site), ()), site, RUN).state is RunState.DONE
    assert files_with_secret() == ["pve/priv/acme-plugins/new"]

    (known_run,) = journal_copies.read_runs(site).runs
    report = runs.undo(known_run, plugin, site, 2, [site.nodes[name] for name in known_run.header.nodes])
    assert report.state is RunState.UNDONE, report.steps
    assert files_with_secret() == []


@pytest.mark.parametrize("terms", [True, False])
def test_acme_registration_with_external_account_binding_stores_the_key_nowhere(tmp_path: Path, terms: bool) -> None:
    """A CA without terms of service does not prompt for agreement."""
    stage = make_certificate_stage(tmp_path / "stage", terms=terms)
    registration = RegisterAcmeAccount(
        account="bound", contact="a@example.com", directory="https://ca.example.com/acme", eab="eab.txt"
    )
    site = replace(stage.process("one").run_context(), read_secret=lambda _name: b"key-id\nswordfish\n")
    planned = planning.plan(registration, facts_for(registration, site), ())

    report = runs.start(planned, site, RUN)

    assert planned.report.steps[0].commands == (
        "pve01: pvenode acme account register bound a@example.com --directory https://ca.example.com/acme",
    )
    assert report.state is RunState.DONE, report.steps
    files = [path for path in stage.root.rglob("*") if path.is_file() and path.parent.name != "shims"]
    assert not [path for path in files if b"swordfish" in path.read_bytes()]


@pytest.mark.parametrize(("requires_eab", "reason"), [(False, "omit --eab"), (None, "connection refused")])
def test_acme_registration_is_refused_unless_the_ca_is_known_to_use_the_binding(
    tmp_path: Path, requires_eab: bool | None, reason: str
) -> None:
    stage = make_certificate_stage(tmp_path / "stage")
    stage.world.requires_eab = requires_eab
    registration = RegisterAcmeAccount(
        account="bound", contact="a@example.com", directory="https://ca.example.com/acme", eab="eab.txt"
    )
    site = replace(stage.process("one").run_context(), read_secret=lambda _name: b"key-id\nswordfish\n")

    report = runs.start(planning.plan(registration, facts_for(registration, site), ()), site, RUN)

    assert report.state is RunState.REFUSED, report.steps
    assert reason in report.steps[0].why
    assert "priv/acme/bound" not in stage.world.shared.files


@pytest.mark.parametrize("directory", ["staging", "production"])
def test_external_account_binding_is_a_usage_error_for_lets_encrypt(directory: str) -> None:
    with pytest.raises(UsageError, match="cannot use --eab"):
        register_acme_account("a@example.com", directory=directory, account="", eab=__file__)
