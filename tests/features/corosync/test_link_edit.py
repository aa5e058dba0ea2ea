"""Tests for the edits of corosync.conf that add, remove or readdress a link and preserve the rest of the file."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from pvefleet.features.corosync.conf_edit import (
    build_edit,
    edit_findings,
    reparse,
    with_version,
)
from pvefleet.features.corosync.link_edit import add_link, change_link, link_addresses, link_numbers, remove_link
from pvefleet.model.quorum.totem import ConfEdit
from tests.support.conf_comments import comments
from tests.support.corosync_texts import conf_text

QUORUM = "two_node: 1\n# a third place\ndevice {\n  model: net\n  votes: 1\n}"


def conf(count: int = 3, *, links: int = 2, **options: str) -> CorosyncConf:
    return corosync_conf.read(conf_text(count, links=links, **options))  # type: ignore[arg-type]


def addresses(count: int, network: int) -> dict[str, str]:
    return {f"pve{n:02d}": f"10.{network}.0.{n}" for n in range(1, count + 1)}


def confs(start: CorosyncConf, edits: tuple[ConfEdit, ...]) -> list[CorosyncConf]:
    return [start, *(corosync_conf.read(edit.text) for edit in edits)]


def test_add_link_writes_one_address_per_node_and_an_interface_section() -> None:
    (edit,) = add_link(conf(), 2, addresses(3, 79))

    assert edit.what == "add link 2"
    assert [line for line in edit.diff if line[0] in "+-"] == [
        "+    ring2_addr: 10.79.0.1",
        "+    ring2_addr: 10.79.0.2",
        "+    ring2_addr: 10.79.0.3",
        "-  config_version: 3",
        "+  config_version: 4",
        "+  interface {",
        "+    linknumber: 2",
        "+  }",
    ]
    assert edit.revert == conf_text(version=5)


def test_add_link_inserts_a_ring_address_before_those_of_higher_link_numbers() -> None:
    (removed,) = remove_link(conf(), 0)
    (added,) = add_link(corosync_conf.read(removed.text), 0, addresses(3, 77))
    assert [key for key, _ in corosync_conf.read(added.text).section("nodelist").sections("node")[0].settings()] == [
        "name",
        "nodeid",
        "quorum_votes",
        "ring0_addr",
        "ring1_addr",
    ]


def test_remove_link_also_removes_the_interface_section_of_the_link() -> None:
    (edit,) = remove_link(conf(), 1)
    after = corosync_conf.read(edit.text)
    assert link_numbers(after) == (0,)
    assert [interface.number for interface in after.interfaces] == [0]


def test_change_link_removes_the_link_and_adds_it_again_with_its_settings() -> None:
    text = conf_text().replace("linknumber: 1\n", "linknumber: 1\n    knet_link_priority: 20\n")
    start = corosync_conf.read(text)

    edits = change_link(start, 1, {"pve02": "10.90.0.2"})

    assert [edit.what for edit in edits] == [
        "remove link 1 with its old addresses",
        "add link 1 with its new addresses",
    ]
    _, without, final = confs(start, edits)
    assert link_numbers(without) == (0,)
    assert link_addresses(final, 1) == {"pve01": "10.78.0.1", "pve02": "10.90.0.2", "pve03": "10.78.0.3"}
    assert dict(final.interfaces[1].settings) == {"linknumber": "1", "knet_link_priority": "20"}


def test_change_link_readdresses_the_only_link_in_three_reloads_using_an_extra_link() -> None:
    start = conf(links=1)

    edits = change_link(start, 0, addresses(3, 90), extra_link=(1, addresses(3, 78)))

    assert [link_numbers(config) for config in confs(start, edits)] == [(0,), (0, 1), (1,), (0, 1)]
    assert link_addresses(corosync_conf.read(edits[-1].text), 0) == addresses(3, 90)


def test_no_edit_of_change_link_or_its_revert_changes_an_address_in_place() -> None:
    """corosync rejects the entire reload if an address changes in place, whether in an edit or in its revert."""
    start = conf(links=1)
    edits = change_link(start, 0, addresses(3, 90), extra_link=(1, addresses(3, 78)))

    for before, after in pairwise(confs(start, edits)):
        assert list(edit_findings(before, after, "lab")) == []
    for edit in edits:
        assert list(edit_findings(corosync_conf.read(edit.text), corosync_conf.read(edit.revert), "lab")) == []


def test_each_edit_of_change_link_and_each_revert_has_its_own_config_version() -> None:
    """A rollback on one node uses up a config_version, which the next edit must not reuse for other content."""
    start = conf()
    edits = change_link(start, 1, addresses(3, 90), extra_link=(2, addresses(3, 79)))
    versions = [start.config_version]
    for edit in edits:
        versions += [edit.version, corosync_conf.read(edit.revert).config_version]
    assert versions == [3, 4, 5, 6, 7, 8, 9]


@pytest.mark.parametrize(
    ("make", "why"),
    [
        (lambda: add_link(conf(), 1, addresses(3, 79)), "link 1"),
        (lambda: add_link(conf(), 8, addresses(3, 79)), "link 8"),
        (lambda: add_link(conf(), 2, addresses(2, 79)), "one address is required for each"),
        (lambda: add_link(conf(), 2, addresses(4, 79)), "one address is required for each"),
        (lambda: remove_link(conf(), 5), "link 5 does not exist"),
        (lambda: remove_link(conf(links=1), 0), "is the only link"),
        (lambda: change_link(conf(links=1), 0, addresses(3, 90)), "is the only link"),
        (lambda: change_link(conf(), 4, addresses(3, 90)), "link 4 does not exist"),
    ],
)
def test_link_edit_raises_value_error_for_an_invalid_link_number_or_address_list(make: object, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        make()  # type: ignore[operator]


def test_new_config_version_must_exceed_the_current_version() -> None:
    old = conf()
    with pytest.raises(ValueError, match="is not higher than"):
        build_edit("nothing", old, old)


def test_rollback_text_is_the_old_corosync_conf_with_a_higher_config_version() -> None:
    old = conf()
    new = with_version(conf(links=1), 9)
    assert build_edit("remove link 1", old, new).revert == conf_text(version=10)


# ---- Rules for every edit of corosync.conf


def edit_finding_codes(text: str) -> list[str]:
    old = conf(quorum="two_node: 1")
    return [finding.code for finding in edit_findings(old, corosync_conf.read(text), "lab")]


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (("config_version: 4", "config_version: 3"), ["EDT-E-0001"]),
        (("nodeid: 2", "nodeid: 9"), ["EDT-E-0002"]),
        (("name: pve02", "name: other"), ["EDT-E-0002"]),
        (("quorum_votes: 1", "quorum_votes: 2"), ["EDT-E-0002"]),
        (("  two_node: 1\n", ""), ["EDT-E-0002"]),
        (("10.77.0.2", "10.77.0.99"), ["EDT-E-0003"]),
        (("    ring1_addr: 10.78.0.2\n", ""), ["EDT-E-0004"]),
        (("secauth: on", "secauth: on # safe"), ["EDT-E-0005"]),
        (("secauth: on", "secauth: off"), []),
    ],
)
def test_corosync_conf_edit_is_refused_if_it_breaks_a_safety_rule(change: tuple[str, str], expected: list[str]) -> None:
    text = conf_text(version=4, quorum="two_node: 1")
    assert edit_finding_codes(text) == []
    assert edit_finding_codes(text.replace(*change)) == expected


# ---- properties


def any_conf() -> st.SearchStrategy[CorosyncConf]:
    return st.builds(
        lambda count, links, version, votes, commented: corosync_conf.read(
            conf_text(count, links=links, version=version, votes=votes, quorum=QUORUM).replace(
                "    nodeid: 1\n", "    # the first\n    nodeid: 1\n" if commented else "    nodeid: 1\n"
            )
        ),
        st.integers(1, 6),
        st.integers(1, 7),
        st.integers(1, 10**6),
        st.integers(0, 3),
        st.booleans(),
    )


@pytest.mark.slow
@given(any_conf(), st.integers(0, 7))
def test_adding_and_removing_a_link_changes_only_the_config_version(start: CorosyncConf, number: int) -> None:
    assume(number not in link_numbers(start))
    (added,) = add_link(start, number, {node.name or "": f"10.99.0.{node.nodeid}" for node in start.nodes})
    (removed,) = remove_link(corosync_conf.read(added.text), number)
    expected = with_version(start, removed.version)
    assert removed.text == corosync_conf.serialise(expected)


@pytest.mark.slow
@given(any_conf(), st.data())
def test_any_link_edit_preserves_nodes_votes_quorum_and_comments_and_round_trips(
    start: CorosyncConf, data: st.DataObject
) -> None:
    number = data.draw(st.sampled_from(link_numbers(start)))
    free = next(link for link in range(8) if link not in link_numbers(start))
    new = {node.name or "": f"10.99.0.{node.nodeid}" for node in start.nodes}
    other = {node.name or "": f"10.98.0.{node.nodeid}" for node in start.nodes}
    several = len(link_numbers(start)) > 1
    edits = data.draw(
        st.sampled_from(
            [
                add_link(start, free, new),
                change_link(start, number, new, extra_link=(free, other)),
                *([remove_link(start, number), change_link(start, number, new)] if several else []),
            ]
        )
    )

    assert edits
    for before, after in pairwise(confs(start, edits)):
        assert after.config_version > before.config_version
        assert [(node.name, node.nodeid, node.votes) for node in after.nodes] == [
            (node.name, node.nodeid, node.votes) for node in start.nodes
        ]
        assert (after.two_node, after.qdevice, after.cluster_name) == (start.two_node, start.qdevice, "lab")
        assert comments(after) == comments(start)
        assert link_numbers(after), "every edit must keep at least one link"
        assert reparse(after) == after
        assert list(edit_findings(before, after, "lab")) == []
    for edit in edits:
        assert corosync_conf.serialise(corosync_conf.read(edit.text)) == edit.text
        assert corosync_conf.read(edit.revert).config_version == edit.version + 1
