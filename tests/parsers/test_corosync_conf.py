"""Test that corosync.conf is written back byte for byte, except for the intended edits."""

from __future__ import annotations

import difflib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import corosync_conf
from parsers.errors import ParseError
from tests.parsers.cases import Case, valid_cases
from tests.parsers.mutate import Mutation, mutated, some_mutations

CASES = valid_cases("corosync_conf")
every_case = pytest.mark.parametrize("case", CASES, ids=str)


def changes(before: str, after: str) -> list[str]:
    """Return the removed and added lines, prefixed with - and +."""
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), n=0, lineterm="")
    return [line for line in lines if not line.startswith(("---", "+++", "@@"))]


@every_case
def test_corosync_conf_is_serialised_byte_for_byte_as_it_was_parsed(case: Case) -> None:
    assert corosync_conf.serialise(corosync_conf.read(case.text)) == case.text


@every_case
@pytest.mark.parametrize("end", ["\r\n", "\n\n\n", ""], ids=repr)
def test_corosync_conf_serialisation_preserves_line_endings(case: Case, end: str) -> None:
    text = case.text.replace("\n", "\r\n") if end == "\r\n" else case.text.rstrip("\n") + end
    assert corosync_conf.serialise(corosync_conf.read(text)) == text


@pytest.mark.slow
@given(st.sampled_from([case.text for case in CASES]), some_mutations())
def test_mutated_corosync_conf_that_still_parses_is_serialised_byte_for_byte(text: str, steps: list[Mutation]) -> None:
    text = mutated(text, steps)
    try:
        conf = corosync_conf.read(text)
    except ParseError:
        return
    assert corosync_conf.serialise(conf) == text


@every_case
def test_raising_config_version_changes_exactly_one_line_of_corosync_conf(case: Case) -> None:
    conf = corosync_conf.read(case.text)
    raised = conf.with_section(conf.section("totem").with_setting("config_version", str(conf.config_version + 1)))
    assert raised.config_version == conf.config_version + 1
    removed, added = changes(case.text, corosync_conf.serialise(raised))
    assert removed.removeprefix("-").replace(" ", "").strip() == f"config_version:{conf.config_version}"
    assert added == f"+  config_version: {conf.config_version + 1}"


def test_new_corosync_setting_is_appended_to_its_section_and_comments_are_kept() -> None:
    text = "# mine\ntotem {\n  cluster_name: a\n  # why 1\n  config_version: 1\n}\n" + NODELIST
    conf = corosync_conf.read(text)
    changed = conf.with_section(conf.section("totem").with_setting("token", "5000"))
    assert changes(text, corosync_conf.serialise(changed)) == ["+  token: 5000"]


def test_new_section_is_appended_to_the_end_of_corosync_conf() -> None:
    conf = corosync_conf.read(TOTEM + NODELIST)
    changed = conf.with_section(corosync_conf.Section("quorum", (corosync_conf.Setting("two_node", "1"),)))
    assert corosync_conf.serialise(changed) == TOTEM + NODELIST + "quorum {\n  two_node: 1\n}\n"
    assert changed.two_node


def test_removing_a_node_from_corosync_conf_only_deletes_lines() -> None:
    text = next(case.text for case in CASES if "twolinks" in str(case))
    conf = corosync_conf.read(text)
    nodelist = conf.section("nodelist")
    third = nodelist.sections("node")[2]
    left = conf.with_section(nodelist.without(third))
    assert [node.name for node in left.nodes] == ["pve1", "pve2"]
    assert all(line.startswith("-") for line in changes(text, corosync_conf.serialise(left)))


def test_last_duplicate_key_in_corosync_conf_wins_and_is_reported() -> None:
    conf = corosync_conf.read(TOTEM.replace("}", "  config_version: 8\n}") + NODELIST)
    assert conf.config_version == 8
    assert corosync_conf.objections(conf) == ((4, "'config_version' occurs twice in the same section"),)


@pytest.mark.parametrize("name", ["pve-9.2/corosync_conf--twolinks", "made/corosync_conf--qdevice"])
def test_corosync_conf_written_by_pvecm_has_no_syntax_warnings(name: str) -> None:
    text = next(case.text for case in CASES if name in str(case))
    conf = corosync_conf.read(text)
    assert corosync_conf.objections(conf) == ()


def test_lines_that_corosync_and_proxmox_ve_parse_differently_are_reported() -> None:
    text = next(case.text for case in CASES if "hand-edited" in str(case))
    assert corosync_conf.objections(corosync_conf.read(text)) == (
        (2, "Proxmox VE requires a space before the brace: 'name {'"),
        (4, "Proxmox VE requires 'key: value', with a space only after the colon"),
        (5, "Proxmox VE requires 'key: value', with a space only after the colon"),
        (7, "corosync treats '#' and the text after it as part of the value"),
    )


def test_corosync_conf_line_longer_than_511_bytes_is_reported() -> None:
    conf = corosync_conf.read(TOTEM.replace("}", f"  key: {'x' * 505}\n}}") + NODELIST)
    assert corosync_conf.objections(conf) == ((4, "corosync truncates lines after 511 bytes"),)


def test_reading_a_removed_required_corosync_setting_raises_a_parse_error() -> None:
    conf = corosync_conf.read(TOTEM + NODELIST)
    totem = conf.section("totem")
    setting = totem.setting("cluster_name")
    assert setting is not None
    with pytest.raises(ParseError, match="'cluster_name' is missing"):
        _ = conf.with_section(totem.without(setting)).cluster_name


TOTEM = "totem {\n  cluster_name: a\n  config_version: 7\n}\n"
NODELIST = "nodelist {\n  node {\n    nodeid: 1\n    ring0_addr: 10.77.0.1\n  }\n}\n"
