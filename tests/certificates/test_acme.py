"""Orders at an ACME authority as plans: what they need, what they are refused for, and that secrets are in no plan."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pvefleet.certificates.acme import AddAcmePlugin, OrderCertificate, RegisterAcmeAccount
from pvefleet.cluster.run import PlanReport, RunState
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.codec import encode
from pvefleet.facts.acme import PRODUCTION, STAGING
from tests.support.certificate_stage import staged
from tests.support.certificates import CUSTOM, shown
from tests.support.world import World

ACME = f"account staging {STAGING}\naccount default {PRODUCTION}\nplugin dns cloudflare\napi cf\n"
NAME = "pve01.example.com"
RUN = "20261121-032104-0001"


def world(settings: str = "", issuer: str = "") -> World:
    """Three nodes with two accounts; the first may have settings, and a certificate that somebody else has signed."""
    made = World(3)
    for node in made.nodes.values():
        node.overrides["acme"] = (0, (settings if node.name == "pve01" else "") + ACME, "")
    if issuer:
        text = str(made.answer("pve01", "certificates")[1])
        made["pve01"].overrides["certificates"] = (0, shown(CUSTOM, mark="CD", issuer=issuer, name=NAME) + text, "")
    return made


def plan(procedure: Any, made: World, *accepts: Accept) -> PlanReport:
    return planning.plan(procedure, made.facts(*procedure.reads), accepts).report


def order(account: str = "", **domains: str) -> OrderCertificate:
    return OrderCertificate(
        node="pve01", account=account, domains={key.replace("_", "."): by for key, by in domains.items()}
    )


def test_an_order_sets_what_it_needs_and_takes_out_what_was_there() -> None:
    before = "setting acme: account=default\nsetting acmedomain0: a.example.com\nsetting acmedomain1: b.example.com\n"

    report = plan(order("staging", pve01_example_com="cloudflare"), world(before))

    assert report.refusals == ()
    assert report.steps[0].commands == (
        "pve01: pvenode config set --acme account=staging "
        f"--acmedomain0 domain={NAME},plugin=cloudflare --delete acmedomain1",
    )
    assert report.steps[1].commands == ("pve01: pvenode acme cert order --force 1",)


def test_an_order_without_names_is_for_what_the_node_is_set_to() -> None:
    before = f"setting acme: account=staging,domains={NAME}\n"

    report = plan(order("default"), world(before, issuer="CN=(STAGING) R10,O=(STAGING) Let's Encrypt"))

    assert report.refusals == ()
    assert report.steps[0].commands == (f"pve01: pvenode config set --acme account=default,domains={NAME}",)


def test_one_that_counts_was_tried_before_or_is_accepted() -> None:
    wanted = order("default", pve01_example_com="cloudflare")

    assert plan(wanted, world()).refusals == ("ACM-W-0001:pve01",)
    assert plan(wanted, world(), Accept("ACM-W-0001", "pve01", "tried by hand")).refusals == ()
    assert plan(wanted, world(issuer="CN=(STAGING) R10,O=(STAGING) Let's Encrypt")).refusals == ()
    assert plan(order("staging", pve01_example_com="cloudflare"), world()).refusals == ()


@pytest.mark.parametrize(
    ("wanted", "why"),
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
def test_what_cannot_succeed_is_refused(wanted: Any, why: str) -> None:
    assert [why in one for one in plan(wanted, world()).refusals] == [True]


def test_registering_says_that_the_terms_are_agreed_to() -> None:
    report = plan(RegisterAcmeAccount(account="new", contact="a@example.com", directory=STAGING), world())

    assert "accept the CA's terms of service" in report.steps[0].title
    assert report.steps[0].commands == (
        f"pve01: pvenode acme account register new a@example.com --directory {STAGING}",
    )


def test_a_journal_has_the_name_of_the_file_and_not_what_is_in_it() -> None:
    plugin = AddAcmePlugin(plugin="new", api="cf", data="cf.env")

    assert json.dumps(encode(plugin)) == '{"plugin": "new", "api": "cf", "data": "cf.env", "delay": 30}'
    assert plan(plugin, world()).steps[0].commands == (
        "pve01: pvenode acme plugin add dns new --api cf --data FILE --validation-delay 30",
    )


def test_a_plugins_data_is_in_the_cluster_alone_and_goes_with_it(tmp_path: Path) -> None:
    stage, plugin = staged(tmp_path / "stage"), AddAcmePlugin(plugin="new", api="cf", data="cf.env")
    site = replace(stage.process("one", kill_at=None).site(), read_secret=lambda _name: b"CF_Token=hunter2")

    def holding() -> list[str]:
        files = (path for path in stage.root.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes())
        return [str(path.relative_to(stage.root)) for path in files]

    assert runs.start(planning.plan(plugin, site.observe(plugin.reads), ()), site, RUN).state is RunState.DONE
    assert holding() == ["pve/priv/plugin-new"]

    (known,) = journal_copies.read_runs(site).runs
    report = runs.undo(known, plugin, site, 2, [site.nodes[name] for name in known.header.nodes])
    assert report.state is RunState.UNDONE, report.steps
    assert holding() == []


@pytest.mark.parametrize("terms", [True, False])
def test_an_account_is_bound_to_the_one_at_the_authority_by_a_key_that_is_kept_nowhere(
    tmp_path: Path, terms: bool
) -> None:
    """One without terms of service does not ask whether we agree to them."""
    stage = staged(tmp_path / "stage", terms=terms)
    bound = RegisterAcmeAccount(
        account="bound", contact="a@example.com", directory="https://ca.example.com/acme", eab="eab.txt"
    )
    site = replace(stage.process("one").site(), read_secret=lambda _name: b"key-id\nswordfish\n")
    planned = planning.plan(bound, site.observe(bound.reads), ())

    report = runs.start(planned, site, RUN)

    assert planned.report.steps[0].commands == (
        "pve01: pvenode acme account register bound a@example.com --directory https://ca.example.com/acme",
    )
    assert report.state is RunState.DONE, report.steps
    files = [path for path in stage.root.rglob("*") if path.is_file() and path.parent.name != "shims"]
    assert not [path for path in files if b"swordfish" in path.read_bytes()]
