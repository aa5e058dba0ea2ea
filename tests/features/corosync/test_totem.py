"""Tests for planning cluster.set-totem without a cluster: the valid settings, the new file and the findings."""

from __future__ import annotations

import difflib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import corosync_conf
from pvefleet.core.errors import UsageError
from pvefleet.features.corosync.change_checks import needs_second_reload
from pvefleet.features.corosync.totem_keys import INTERFACE_KEYS, TOTEM_KEYS, UNSUPPORTED_KEYS, TotemKey, parse_settings
from pvefleet.features.corosync.totem_plan import TotemPlan, links_follow_late, plan_totem
from pvefleet.model.quorum.timers import configured_timers
from tests.support.conf_comments import comments
from tests.support.corosync_texts import conf_text


def plan(*settings: str, nodes: int = 3, ha: bool = False, totem: str = "") -> TotemPlan:
    conf = corosync_conf.read(conf_text(nodes, totem=totem))
    return plan_totem(conf, parse_settings(settings), nodes, ha)


def written(totem_plan: TotemPlan) -> corosync_conf.CorosyncConf:
    assert totem_plan.edit is not None
    return corosync_conf.read(totem_plan.edit.text)


def codes(totem_plan: TotemPlan) -> list[str]:
    return [finding.code for finding in totem_plan.findings]


def test_setting_the_token_changes_only_the_token_and_config_version_lines() -> None:
    totem_plan = plan("token=5000")

    assert codes(totem_plan) == ["TOT-I-0009"]
    assert totem_plan.edit is not None
    changed = [line for line in totem_plan.edit.diff if line[0] in "+-"]
    assert changed == ["-  config_version: 3", "+  config_version: 4", "+  token: 5000"]
    assert totem_plan.edit.version == 4 == written(totem_plan).config_version
    assert totem_plan.edit.text.startswith("# ours\n")
    timers = configured_timers(written(totem_plan))
    assert (timers.token, timers.consensus) == (5650, 6780)


def test_totem_revert_has_the_old_content_and_a_config_version_above_the_new_one() -> None:
    totem_plan = plan("token=5000")
    assert totem_plan.edit is not None
    assert totem_plan.edit.revert == conf_text(version=5)


def test_link_timers_need_a_second_reload_only_when_the_token_changes() -> None:
    def late(setting: str, totem: str = "") -> bool:
        old, totem_plan = corosync_conf.read(conf_text(totem=totem)), plan(setting, totem=totem)
        return links_follow_late(old, written(totem_plan) if totem_plan.edit else old, 3)

    assert late("token=5000")
    assert not late("token=5000", "token: 5000\njoin: 50")
    assert not late("join=60")
    assert not late("interface.0.knet_ping_timeout=900"), "an explicit link timer applies at the first reload"


def test_much_shorter_token_warns_that_link_timers_are_too_long_until_the_second_reload() -> None:
    totem_plan = plan("token=1000", "token_coefficient=0", totem="token: 10000")
    assert codes(totem_plan) == ["TOT-W-0007", "TOT-I-0009"]
    assert "until the second reload" in totem_plan.findings[0].message


def test_totem_plan_uses_an_explicitly_requested_config_version() -> None:
    conf = corosync_conf.read(conf_text())
    totem_plan = plan_totem(conf, parse_settings(["token=5000"]), 3, False, version=9)
    assert written(totem_plan).config_version == 9


def test_totem_setting_with_an_empty_value_is_removed_from_corosync_conf() -> None:
    totem_plan = plan("consensus=", totem="consensus: 9000")
    assert written(totem_plan).section("totem").get("consensus") is None
    assert codes(totem_plan) == []


@pytest.mark.parametrize("settings", [("token=5000",), ("consensus=",), ("token=5000", "consensus=")])
def test_totem_plan_has_no_edit_if_the_settings_already_have_the_requested_values(settings: tuple[str, ...]) -> None:
    totem_plan = plan(*settings, totem="token: 5000")
    assert (codes(totem_plan), totem_plan.edit) == (["TOT-I-0010"], None)


def test_per_link_setting_is_written_to_the_interface_section_of_its_link() -> None:
    totem_plan = plan("interface.1.knet_link_priority=20")
    (interface,) = [section for section in written(totem_plan).interfaces if section.number == 1]
    assert dict(interface.settings)["knet_link_priority"] == "20"
    assert len(written(totem_plan).interfaces) == 2


def test_per_link_setting_creates_a_missing_interface_section() -> None:
    conf = corosync_conf.read(conf_text().replace("  interface {\n    linknumber: 1\n  }\n", ""))
    totem_plan = plan_totem(conf, parse_settings(["interface.1.knet_pong_count=3"]), 3, False)
    assert totem_plan.edit is not None
    assert "  interface {\n    linknumber: 1\n    knet_pong_count: 3\n  }\n  ip_version" in totem_plan.edit.text


def test_per_link_setting_is_refused_for_a_link_that_does_not_exist() -> None:
    totem_plan = plan("interface.5.knet_link_priority=20")
    assert [(finding.code, finding.subject) for finding in totem_plan.findings] == [("EDT-E-0006", "link5")]
    assert totem_plan.edit is None


def test_totem_plan_names_the_settings_that_take_effect_only_after_a_restart() -> None:
    totem_plan = plan("link_mode=active", "token=4000", "heartbeat_failures_allowed=2", "max_network_delay=60")
    waiting = ("link_mode", "heartbeat_failures_allowed", "max_network_delay")
    (note,) = [finding for finding in totem_plan.findings if finding.code == "TOT-I-0008"]
    assert note.message.startswith(f"the change to {', '.join(waiting)} takes effect only after")


def test_totem_plan_notes_that_downcheck_has_no_effect_with_the_knet_transport() -> None:
    assert codes(plan("downcheck=1100")) == ["TOT-I-0013"]


@pytest.mark.parametrize(
    ("versions", "late"), [(("3.1.9", "3.1.10"), True), (("3.1.10",), False), (("3.2.0",), False), ((), True)]
)
def test_link_timers_need_no_second_reload_if_all_nodes_run_corosync_3_1_10_or_later(
    versions: tuple[str, ...], late: bool
) -> None:
    assert needs_second_reload(dict(enumerate(versions))) is late  # type: ignore[arg-type]
    conf = corosync_conf.read(conf_text())
    totem_plan = plan_totem(conf, parse_settings(["token=5000"]), 3, False, links_late=late)
    assert codes(totem_plan) == ["TOT-I-0009"] * late


@pytest.mark.parametrize(
    ("settings", "nodes", "ha", "expected"),
    [
        # A widely copied example from a guide. corosync accepts it on five nodes, but it is wrong.
        (("token=5000", "consensus=6000"), 5, False, ["TOT-E-0001"]),
        (("token=5000", "consensus=6000"), 2, False, ["TOT-E-0002"]),
        (("token=5000", "consensus=6780"), 3, False, ["TOT-E-0002"]),
        (("token=5000", "consensus=6779"), 3, False, ["TOT-E-0001"]),
        (("token=5000", "consensus=7560"), 3, False, ["TOT-I-0003"]),
        (("token=12000",), 3, True, []),
        (("token=13000",), 3, True, ["TOT-E-0004"]),
        (("token=13000",), 3, False, []),
        # The link timers are still derived from the old token until the next reload.
        (("token=900",), 2, False, ["TOT-W-0006", "TOT-W-0007"]),
        (("token=120", "token_coefficient=0"), 3, False, ["TOT-E-0005", "TOT-W-0007"]),
        (("token=1000", "join=5000"), 2, False, ["TOT-E-0005", "TOT-W-0007"]),
        (("interface.0.knet_ping_timeout=8000",), 3, False, ["TOT-W-0007"]),
        (("interface.0.knet_ping_interval=3000", "interface.0.knet_ping_timeout=2000"), 3, False, ["TOT-W-0007"]),
    ],
)
def test_totem_plan_flags_unsafe_timer_combinations_that_corosync_would_accept(
    settings: tuple[str, ...], nodes: int, ha: bool, expected: list[str]
) -> None:
    totem_plan = plan(*settings, nodes=nodes, ha=ha)
    assert [code for code in codes(totem_plan) if code != "TOT-I-0009"] == expected


def test_totem_plan_refuses_an_inline_comment_unless_the_change_replaces_that_line() -> None:
    broken = "token: 5000 # more"
    totem_plan = plan("join=60", totem=broken)
    assert codes(totem_plan) == ["EDT-E-0005"]

    totem_plan = plan("token=5000", totem=broken)
    assert codes(totem_plan) == []
    assert configured_timers(written(totem_plan)).token == 5650


@pytest.mark.parametrize(
    ("text", "message", "hint"),
    [
        ("tokn=5000", "tokn", "token"),
        ("consenus=1", "consenus", "consensus"),
        ("retransmits_before_loss_const=10", "retransmits", "token_retransmits_before_loss_const"),
        ("knet_link_priority=10", "per-link setting", "interface.0.knet_link_priority"),
        ("interface.1.knet_prio=10", "interface.1.knet_prio", ""),
        ("interface.8.knet_pong_count=2", "0 to 7", ""),
        ("interface.x.knet_pong_count=2", "0 to 7", ""),
        ("token", "KEY=VALUE", ""),
        ("=5", "KEY=VALUE", ""),
        ("token=5s", "whole number", ""),
        ("token=-1", "whole number", ""),
        ("token=5000 # more", "'#'", "separate lines"),
        ("token=99", "from 100 to 60000 ms", ""),
        ("token=60001", "from 100 to 60000 ms", ""),
        ("max_messages=1000", "1 to 170", ""),
        ("link_mode=fast", "passive or active or rr", ""),
        ("cluster_name=new", "cannot be renamed", ""),
        ("config_version=9", "increased automatically", ""),
        ("transport=udpu", "only the knet transport", ""),
        ("crypto_cipher=aes256", "since corosync 3.1, a reload applies", ""),
        ("interface.0.linknumber=2", "add-link", ""),
        ("interface.0.bindnetaddr=10.0.0.0", "change-link", ""),
    ],
)
def test_invalid_totem_setting_is_a_usage_error_with_a_reason_and_a_hint(text: str, message: str, hint: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_settings([text])
    assert message in raised.value.message
    assert hint in raised.value.hint


def test_duplicate_totem_key_and_an_empty_list_of_settings_are_usage_errors() -> None:
    with pytest.raises(UsageError, match="given more than once"):
        parse_settings(["token=1000", "token=2000"])
    with pytest.raises(UsageError, match="no corosync setting was given"):
        parse_settings([])


def test_every_totem_key_has_a_description_and_valid_values() -> None:
    assert not set(TOTEM_KEYS) & set(UNSUPPORTED_KEYS)
    for key in (*TOTEM_KEYS.values(), *INTERFACE_KEYS.values()):
        assert key.meaning
        assert key.choices or key.lowest < key.highest
        assert key.valid_values


def values(key: TotemKey) -> st.SearchStrategy[str]:
    numbers = st.integers(key.lowest, key.highest).map(str)
    return st.one_of(st.just(""), st.sampled_from(key.choices) if key.choices else numbers)


def settings() -> st.SearchStrategy[dict[str, str]]:
    named = {
        **TOTEM_KEYS,
        **{f"interface.{n}.{key}": definition for n in (0, 1) for key, definition in INTERFACE_KEYS.items()},
    }
    names = st.lists(st.sampled_from(sorted(named)), min_size=1, max_size=6, unique=True)
    return names.flatmap(lambda chosen: st.fixed_dictionaries({name: values(named[name]) for name in chosen}))


@pytest.mark.slow
@given(settings(), st.integers(1, 40), st.booleans())
def test_any_totem_plan_changes_only_the_named_keys_and_is_idempotent(
    wanted: dict[str, str], nodes: int, ha: bool
) -> None:
    text = conf_text(nodes, totem="token: 2000\n# why 2000").replace("linknumber: 1\n", "linknumber: 1\n    # slow\n")
    conf = corosync_conf.read(text)
    totem_plan = plan_totem(conf, parse_settings([f"{key}={value}" for key, value in wanted.items()]), nodes, ha)

    if totem_plan.edit is None:
        return
    assert written(totem_plan).nodes == conf.nodes
    assert written(totem_plan).section("quorum").settings() == conf.section("quorum").settings()
    assert comments(written(totem_plan)) == comments(conf)
    assert written(totem_plan).config_version == conf.config_version + 1
    assert corosync_conf.read(totem_plan.edit.revert).config_version == conf.config_version + 2
    assert not corosync_conf.objections(written(totem_plan))
    lines = difflib.ndiff(text.splitlines(), totem_plan.edit.text.splitlines())
    touched = {line[2:].strip().partition(":")[0] for line in lines if line[0] in "+-"}
    assert touched <= {"config_version", *(key.rpartition(".")[2] for key in wanted)}
    again = plan_totem(
        written(totem_plan), parse_settings([f"{key}={value}" for key, value in wanted.items()]), nodes, ha
    )
    assert again.edit is None, "applying the same settings again changes nothing"
