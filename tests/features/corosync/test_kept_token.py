"""Adding or removing link 0 preserves the effective token timeout, or else the plan reports the new timeout."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.features.corosync.link_edit import add_link, change_link, remove_link, token_findings
from pvefleet.model.quorum.timers import configured_timers
from tests.support.corosync_texts import conf_text


def conf(count: int, totem: str = "") -> CorosyncConf:
    return corosync_conf.read(conf_text(count, totem=totem))


def without_link_0(count: int, totem: str = "") -> CorosyncConf:
    text = conf_text(count, totem=totem)
    lines = [line for line in text.splitlines(keepends=True) if "ring0_addr" not in line]
    return corosync_conf.read("".join(lines).replace("  interface {\n    linknumber: 0\n  }\n", ""))


def addresses(count: int, network: int) -> dict[str, str]:
    return {f"pve{n:02d}": f"10.{network}.0.{n}" for n in range(1, count + 1)}


def token_setting(config: CorosyncConf) -> str | None:
    return config.section("totem").get("token")


def finding_codes(old: CorosyncConf, new: CorosyncConf, *, ha: bool = False) -> list[str]:
    return [finding.code for finding in token_findings(old, new, ha_managed=ha)]


@pytest.mark.parametrize(
    ("count", "totem", "token"),
    [
        (2, "", None),
        (3, "", "3650"),
        (16, "", "12100"),
        (16, "token: 5000", "14100"),
        (16, "token_coefficient: 125", "4750"),
        (16, "token_coefficient: 0", None),
    ],
)
def test_token_setting_is_raised_when_link_0_is_removed_and_restored_when_it_is_added_back(
    count: int, totem: str, token: str | None
) -> None:
    old = conf(count, totem)

    removed = corosync_conf.read(remove_link(old, 0)[-1].text)
    restored = corosync_conf.read(add_link(removed, 0, addresses(count, 77))[-1].text)

    assert token_setting(removed) == token
    assert configured_timers(removed).token == configured_timers(restored).token == configured_timers(old).token
    assert configured_timers(removed).consensus == configured_timers(old).consensus
    assert token_setting(restored) == token_setting(old)
    assert finding_codes(old, removed) == (["TOT-I-0011"] if token else [])


def test_finding_for_removing_link_0_states_the_token_with_and_without_the_adjustment() -> None:
    old = conf(16)

    (finding,) = token_findings(old, corosync_conf.read(remove_link(old, 0)[-1].text), ha_managed=True)

    assert "12100 ms" in finding.message
    assert "3000 ms" in finding.message


def test_removing_link_1_does_not_change_the_token_setting() -> None:
    old = conf(16, "token: 5000")
    new = corosync_conf.read(remove_link(old, 1)[-1].text)

    assert token_setting(new) == "5000"
    assert finding_codes(old, new) == []


def test_readdressing_link_0_preserves_the_effective_token_at_every_reload() -> None:
    old = conf(16, "token: 5000")

    configs = [corosync_conf.read(edit.text) for edit in change_link(old, 0, addresses(16, 99))]

    assert [token_setting(config) for config in configs] == ["14100", "5000"]
    assert {configured_timers(config).token for config in configs} == {configured_timers(old).token}


@pytest.mark.parametrize(
    ("totem", "ha", "codes"),
    [
        ("", False, ["TOT-W-0012"]),
        ("token: 5000", False, ["TOT-W-0012"]),
        ("token: 5000", True, ["TOT-W-0012", "TOT-E-0004"]),
        ("consensus: 6000", False, ["TOT-W-0012", "TOT-E-0001"]),
    ],
)
def test_adding_link_0_reports_and_checks_the_new_token_if_the_old_one_cannot_be_preserved(
    totem: str, ha: bool, codes: list[str]
) -> None:
    old = without_link_0(16, totem)
    new = corosync_conf.read(add_link(old, 0, addresses(16, 77))[-1].text)

    assert token_setting(new) == token_setting(old)
    assert finding_codes(old, new, ha=ha) == codes


@pytest.mark.slow
@given(count=st.integers(2, 32), token=st.integers(1000, 20000), coefficient=st.integers(0, 2000))
def test_removing_link_0_never_changes_the_effective_token(count: int, token: int, coefficient: int) -> None:
    old = conf(count, f"token: {token}\ntoken_coefficient: {coefficient}")

    assert configured_timers(corosync_conf.read(remove_link(old, 0)[-1].text)).token == configured_timers(old).token
