"""Where link 0 goes or comes, the effective token stays what it is, or the plan says what becomes of it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.cluster.timers import configured_timers
from pvefleet.corosync.link_edit import add_link, change_link, remove_link, token_findings
from tests.support.corosync_world import conf_text


def conf(count: int, totem: str = "") -> CorosyncConf:
    return corosync_conf.read(conf_text(count, totem=totem))


def without_link_0(count: int, totem: str = "") -> CorosyncConf:
    text = conf_text(count, totem=totem)
    lines = [line for line in text.splitlines(keepends=True) if "ring0_addr" not in line]
    return corosync_conf.read("".join(lines).replace("  interface {\n    linknumber: 0\n  }\n", ""))


def addresses(count: int, network: int) -> dict[str, str]:
    return {f"pve{n:02d}": f"10.{network}.0.{n}" for n in range(1, count + 1)}


def written(of: CorosyncConf) -> str | None:
    return of.section("totem").get("token")


def told(old: CorosyncConf, new: CorosyncConf, *, ha: bool = False) -> list[str]:
    return [one.code for one in token_findings(old, new, ha_managed=ha)]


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
def test_the_token_is_set_along_with_the_removal_of_link_0_and_back_with_its_return(
    count: int, totem: str, token: str | None
) -> None:
    old = conf(count, totem)

    less = corosync_conf.read(remove_link(old, 0)[-1].text)
    again = corosync_conf.read(add_link(less, 0, addresses(count, 77))[-1].text)

    assert written(less) == token
    assert configured_timers(less).token == configured_timers(again).token == configured_timers(old).token
    assert configured_timers(less).consensus == configured_timers(old).consensus
    assert written(again) == written(old)
    assert told(old, less) == (["TOT-I-0011"] if token else [])


def test_both_numbers_are_told() -> None:
    old = conf(16)

    (found,) = token_findings(old, corosync_conf.read(remove_link(old, 0)[-1].text), ha_managed=True)

    assert "12100 ms" in found.message
    assert "3000 ms" in found.message


def test_another_link_leaves_the_token_alone() -> None:
    old = conf(16, "token: 5000")
    new = corosync_conf.read(remove_link(old, 1)[-1].text)

    assert written(new) == "5000"
    assert told(old, new) == []


def test_other_addresses_on_link_0_leave_the_effective_token_at_every_reload() -> None:
    old = conf(16, "token: 5000")

    made = [corosync_conf.read(one.text) for one in change_link(old, 0, addresses(16, 99))]

    assert [written(one) for one in made] == ["14100", "5000"]
    assert {configured_timers(one).token for one in made} == {configured_timers(old).token}


@pytest.mark.parametrize(
    ("totem", "ha", "codes"),
    [
        ("", False, ["TOT-W-0012"]),
        ("token: 5000", False, ["TOT-W-0012"]),
        ("token: 5000", True, ["TOT-W-0012", "TOT-E-0004"]),
        ("consensus: 6000", False, ["TOT-W-0012", "TOT-E-0001"]),
    ],
)
def test_where_nothing_can_keep_it_the_plan_tells_the_new_one_and_judges_it(
    totem: str, ha: bool, codes: list[str]
) -> None:
    old = without_link_0(16, totem)
    new = corosync_conf.read(add_link(old, 0, addresses(16, 77))[-1].text)

    assert written(new) == written(old)
    assert told(old, new, ha=ha) == codes


@given(count=st.integers(2, 32), token=st.integers(1000, 20000), coefficient=st.integers(0, 2000))
def test_removing_link_0_never_changes_the_effective_token(count: int, token: int, coefficient: int) -> None:
    old = conf(count, f"token: {token}\ntoken_coefficient: {coefficient}")

    assert configured_timers(corosync_conf.read(remove_link(old, 0)[-1].text)).token == configured_timers(old).token
