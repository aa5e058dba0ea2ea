"""Tests for guest selectors: parsing is strict, and a selector never selects more guests than it names."""

from __future__ import annotations

import fnmatch
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pvefleet.core.errors import ExitCode
from pvefleet.features.guests.selector import Candidate, SelectorError, SelectorScope, TermKind, parse, select
from tests.support.operation_count import count_operations

NODES = (("pve01", "one"), ("pve02", "two"), ("one", "one"), ("two", "two"), ("three", "three"))


def make_guest(
    vmid: int,
    name: str | None = "",
    node: str = "one",
    running: bool | None = False,
    tags: Sequence[str] | None = (),
    pool: str | None = "",
) -> Candidate:
    return Candidate(vmid, name, node, running, None if tags is None else frozenset(tags), pool)


GUESTS = (
    make_guest(100, "web01", running=True, tags=["prod", "web"], pool="prod"),
    make_guest(101, "web02", "two", tags=["prod"], pool="prod"),
    make_guest(105, "db01", "two", running=True, tags=["prod", "db"], pool="prod/db"),
    make_guest(120, "Web03", tags=["test"]),
    make_guest(200, "10-20-30", running=True),
    make_guest(201, "", tags=["web"]),
    make_guest(900, "dns.example", "two"),
)
POOLS = ("prod", "prod/db", "empty")
ALL = (100, 101, 105, 120, 200, 201, 900)


def make_scope(guests: Sequence[Candidate] = GUESTS, pools: Sequence[str] | None = POOLS) -> SelectorScope:
    return SelectorScope(guests, NODES, pools)


def select_vmids(
    text: str, guests: Sequence[Candidate] = GUESTS, pools: Sequence[str] | None = POOLS
) -> tuple[int, ...]:
    return select(parse(text), make_scope(guests, pools)).vmids


def selector_error(
    text: str, guests: Sequence[Candidate] = GUESTS, pools: Sequence[str] | None = POOLS
) -> tuple[str, str]:
    with pytest.raises(SelectorError) as caught:
        select_vmids(text, guests, pools)
    assert caught.value.exit_code is ExitCode.USAGE
    return caught.value.message, caught.value.hint


@pytest.mark.parametrize(
    ("text", "vmids"),
    [
        ("100", (100,)),
        ("100,105", (100, 105)),
        (" 105 , 100 ", (100, 105)),
        ("100-120", (100, 101, 105, 120)),
        ("101-101", (101,)),
        ("100-120,101", (100, 101, 105, 120)),
        ("web01", (100,)),
        ("web*", (100, 101)),
        ("web0?", (100, 101)),
        ("*01", (100, 105)),
        ("*", (100, 101, 105, 120, 200, 900)),
        ("dns.example", (900,)),
        ("10-20-30", (200,)),
        ("@all", ALL),
        ("@running", (100, 105, 200)),
        ("@stopped", (101, 120, 201, 900)),
        ("@node-two", (101, 105, 900)),
        ("@node-pve02", (101, 105, 900)),
        ("@tag-prod", (100, 101, 105)),
        ("@pool-prod", (100, 101)),
        ("@pool-prod/db", (105,)),
        ("@all,-100", (101, 105, 120, 200, 201, 900)),
        ("-100,@all", (101, 105, 120, 200, 201, 900)),
        ("@all,-100-120", (200, 201, 900)),
        ("@all,-web*,-@running", (120, 201, 900)),
        ("@tag-prod,-@node-two", (100,)),
        ("100,-@node-three", (100,)),
        ("@tag-web,-@pool-empty", (100, 201)),
        ("100,101,-100", (101,)),
    ],
)
def test_a_selector_selects_guests_by_vmid_range_name_and_group_minus_exclusions(
    text: str, vmids: tuple[int, ...]
) -> None:
    assert select_vmids(text) == vmids


@pytest.mark.parametrize(
    ("text", "message", "hint"),
    [
        ("", "the guest selector is empty", "100, 100-120"),
        (" ", "the guest selector is empty", "100, 100-120"),
        ("100,", "guest selector '100,' has an empty term", "100, 100-120"),
        ("100,,101", "guest selector '100,,101' has an empty term", "100, 100-120"),
        ("100,-", "guest selector '100,-' has an empty term", "100, 100-120"),
        ("-100", "guest selector '-100' has only exclusions and selects no guest", "@all,-100"),
        ("120-100", "VMID range 120-100 ends before it starts", "did you mean 100-120?"),
        ("0100", "'0100': a VMID cannot have a leading zero", ""),
        ("1-9999999999", "'1-9999999999': the highest valid VMID is 999999999", ""),
        ("--100", "'--100' is not a valid VMID, VMID range, guest name or guest group", "100, 100-120"),
        ("web 01", "'web 01' is not a valid VMID, VMID range, guest name or guest group", "100, 100-120"),
        ("web[01]", "'web[01]' is not a valid VMID, VMID range, guest name or guest group", "100, 100-120"),
        ("１００", "'１００' is not a valid VMID, VMID range, guest name or guest group", "100, 100-120"),
        ("@runing", "'@runing' is not a valid guest group", "did you mean @running?"),
        ("@tags-prod", "'@tags-prod' is not a valid guest group", "did you mean @tag-X?"),
        ("@node-", "'@node-' is not a valid guest group", "did you mean @node-X?"),
        ("@", "'@' is not a valid guest group", "100, 100-120"),
        ("@tag-pro*", "'@tag-pro*': wildcards are only supported in guest names", ""),
    ],
)
def test_a_malformed_selector_is_rejected_by_the_parser_with_a_message_and_a_hint(
    text: str, message: str, hint: str
) -> None:
    with pytest.raises(SelectorError) as caught:
        parse(text)
    assert caught.value.message == message
    assert hint in caught.value.hint


@pytest.mark.parametrize(
    ("text", "message", "hint"),
    [
        ("102", "guest 102 does not exist", "did you mean"),
        ("300-400", "'300-400' matches no guest", ""),
        ("web1", "there is no guest named 'web1'", "did you mean web01 or web02"),
        ("all", "there is no guest named 'all'", "did you mean @all?"),
        ("node", "there is no guest named 'node'", "did you mean @node-X?"),
        ("100--120", "there is no guest named '100--120'", ""),
        ("WEB01", "there is no guest named 'WEB01'", ""),
        ("mail*", "'mail*' matches no guest", ""),
        ("@node-three", "'@node-three' matches no guest", ""),
        ("@node-tow", "'@node-tow': the cluster has no such node", "did you mean @node-two?"),
        ("@tag-prdo", "'@tag-prdo': no guest has this tag", "did you mean @tag-prod?"),
        ("two", "there is no guest named 'two'", "did you mean @node-two?"),
        ("@pool-prd", "'@pool-prd': no such resource pool", "did you mean @pool-prod"),
        ("@pool-empty", "'@pool-empty' matches no guest", ""),
        ("@all,-web9", "there is no guest named 'web9'", ""),
        ("@all,-300-400", "'-300-400' matches no guest", ""),
        ("@all,-@tag-prdo", "'-@tag-prdo': no guest has this tag", "did you mean -@tag-prod?"),
        ("100,102", "guest 102 does not exist", ""),
        ("100,-web01", "guest selector '100,-web01' excludes every guest that it selects", ""),
    ],
)
def test_a_selector_term_that_matches_no_guest_is_an_error_that_names_the_term(
    text: str, message: str, hint: str
) -> None:
    actual_message, actual_hint = selector_error(text)
    assert actual_message == message
    assert hint in actual_hint


def test_an_ambiguous_guest_name_is_rejected_both_as_an_inclusion_and_as_an_exclusion() -> None:
    twins = (*GUESTS, make_guest(901, "web01"))

    assert selector_error("web01", twins) == ("2 guests are named 'web01': 100, 901", "select the guest by its VMID")
    assert selector_error("@all,-web01", twins)[0] == "2 guests are named 'web01': 100, 901"
    assert select_vmids("web01*", twins) == (100, 901)


def test_selecting_all_guests_of_an_empty_cluster_is_not_an_error() -> None:
    assert select_vmids("@all", ()) == ()
    assert selector_error("@running", ())[0] == "'@running' matches no guest"


def test_a_selector_exclusion_by_state_may_match_no_guest() -> None:
    stopped = tuple(guest for guest in GUESTS if not guest.running)

    assert select_vmids("@all,-@running", stopped) == (101, 120, 201, 900)


def test_a_guest_with_unknown_attributes_is_left_out_by_inclusions_and_exclusions_alike() -> None:
    dead = (
        *GUESTS,
        make_guest(300, "app", "three", None, None, None),
        make_guest(301, None, "three", None, None, None),
    )
    for text, term in (("@running", "@running"), ("@stopped", "@stopped"), ("@tag-prod", "@tag-prod")):
        selection = select(parse(text), make_scope(dead))
        assert not {300, 301} & set(selection.vmids)
        assert {(300, term), (301, term)} <= set(selection.uncertain)
    for term in ("-@running", "-@stopped", "-@tag-prod", "-@pool-prod"):
        selection = select(parse(f"@all,{term}"), make_scope(dead))
        assert not {300, 301} & set(selection.vmids), "the exclusion may apply to these guests"
        assert {(300, term), (301, term)} <= set(selection.uncertain)
    assert 301 not in select_vmids("@all,-web01", dead)
    assert 300 in select_vmids("@all,-web01", dead)


def test_a_guest_with_an_unknown_state_is_not_uncertain_if_another_term_selects_it() -> None:
    dead = (*GUESTS, make_guest(300, "app", "three", None))

    selection = select(parse("@running,300"), make_scope(dead))

    assert 300 in selection.vmids
    assert selection.uncertain == ()


def test_the_hint_for_an_unmatched_selector_term_names_guests_that_could_not_be_checked() -> None:
    dead = (make_guest(300, "app", "three", None, None),)

    assert selector_error("@running", dead) == (
        "'@running' matches no guest",
        "1 guest could not be checked against the selector: 300",
    )
    assert "could not be checked against the selector: 300" in selector_error("@tag-prod", dead)[1]


def test_a_pool_selector_is_rejected_when_no_node_could_read_the_resource_pools() -> None:
    assert selector_error("@pool-prod", pools=None) == (
        "'@pool-prod': the resource pools could not be read on any node",
        "select the guests by VMID or name",
    )
    assert select_vmids("@all", pools=None) == ALL


def test_a_selector_reports_whether_it_has_a_term_that_depends_on_the_guest_state() -> None:
    assert parse("@all,-@running").has_term(TermKind.RUNNING, TermKind.STOPPED)
    assert not parse("@all,-100").has_term(TermKind.RUNNING, TermKind.STOPPED)


@pytest.mark.slow
def test_the_cost_of_a_selector_with_many_terms_grows_linearly_with_the_number_of_guests() -> None:
    text = "@all,-@running,-@tag-t3," + ",".join(f"-guest{n}" for n in range(1, 90, 3)) + "," + "*a*" * 20

    def operations(count: int) -> int:
        many = tuple(
            make_guest(100 + n, f"guest{n}", ("one", "two")[n % 2], n % 3 == 0, ["a", f"t{n % 7}"])
            for n in range(count)
        )

        def select() -> None:
            with pytest.raises(SelectorError):
                select_vmids(text, many)
            with pytest.raises(SelectorError):
                select_vmids("guest12345", many)
            assert len(select_vmids("@all,-@running", many)) == count * 2 // 3

        return count_operations(select)

    assert operations(1200) <= 12 * operations(120)


# -- properties -----------------------------------------------------------------------------------------------------

names = st.sampled_from(["web01", "web02", "db", "a", "b-1", ""])
guests = st.lists(
    st.builds(
        make_guest,
        st.integers(100, 130),
        names,
        st.sampled_from(["one", "two"]),
        st.sampled_from([True, False, None]),
        st.one_of(st.none(), st.lists(st.sampled_from(["x", "y"]), max_size=2)),
        st.sampled_from(["", "prod", "prod/db", None]),
    ),
    max_size=12,
    unique_by=lambda guest: guest.vmid,
)
bodies = st.one_of(
    st.integers(95, 135).map(str),
    st.tuples(st.integers(95, 135), st.integers(0, 20)).map(lambda pair: f"{pair[0]}-{sum(pair)}"),
    st.sampled_from(["web01", "web*", "*", "?", "b-?", "db", "@all", "@running", "@stopped"]),
    st.sampled_from(["@node-one", "@node-pve02", "@tag-x", "@tag-y", "@pool-prod", "@pool-prod/db"]),
)
terms = st.lists(st.tuples(st.booleans(), bodies).map(lambda pair: "-" * pair[0] + pair[1]), min_size=1, max_size=5)


def select_or_none(given_terms: Sequence[str], cluster: Sequence[Candidate]) -> tuple[int, ...] | None:
    try:
        return select_vmids(",".join(given_terms), cluster)
    except SelectorError:
        return None


def term_matches(body: str, guest: Candidate) -> bool | None:
    """Return whether a term matches the guest, or None if that is unknown. This is a reference implementation."""
    group, _, value = body.partition("-")
    if body == "@all":
        return True
    if body in ("@running", "@stopped"):
        return None if guest.running is None else guest.running is (body == "@running")
    if group == "@node":
        return guest.node == {"pve02": "two"}.get(value, value)
    if group == "@tag":
        return None if guest.tags is None else value in guest.tags
    if group == "@pool":
        return None if guest.pool is None else guest.pool == value
    if body.isdigit():
        return guest.vmid == int(body)
    if group.isdigit() and value.isdigit():
        return int(group) <= guest.vmid <= int(value)
    return bool(guest.name) and fnmatch.fnmatchcase(guest.name or "", body)


@pytest.mark.slow
@given(guests, terms)
def test_a_selection_equals_the_included_guests_minus_the_excluded_guests(
    cluster: list[Candidate], given_terms: list[str]
) -> None:
    vmids = select_or_none(given_terms, cluster)
    if vmids is None:
        return
    expected = tuple(
        sorted(
            guest.vmid
            for guest in cluster
            if any(term_matches(term, guest) is True for term in given_terms if not term.startswith("-"))
            and all(term_matches(term[1:], guest) is False for term in given_terms if term.startswith("-"))
        )
    )
    assert vmids == expected


@pytest.mark.slow
@given(guests, terms, st.randoms(use_true_random=False))
def test_the_order_of_selector_terms_does_not_affect_the_selection(
    cluster: list[Candidate], given_terms: list[str], random: object
) -> None:
    shuffled = list(given_terms)
    random.shuffle(shuffled)  # type: ignore[attr-defined]

    assert select_or_none(given_terms, cluster) == select_or_none(shuffled, cluster)


@pytest.mark.slow
@given(guests, terms, bodies)
def test_adding_an_exclusion_to_a_selector_never_adds_a_guest(
    cluster: list[Candidate], given_terms: list[str], body: str
) -> None:
    before, after = select_or_none(given_terms, cluster), select_or_none([*given_terms, f"-{body}"], cluster)

    if after is not None:
        assert before is not None
        assert set(after) <= set(before)


@pytest.mark.slow
@given(guests, terms)
def test_a_selection_has_only_existing_guests_and_is_empty_only_in_an_empty_cluster(
    cluster: list[Candidate], given_terms: list[str]
) -> None:
    vmids = select_or_none(given_terms, cluster)

    if vmids is not None:
        assert set(vmids) <= {guest.vmid for guest in cluster}
        assert vmids or not cluster


@pytest.mark.slow
@given(st.text(max_size=30) | st.text("0123456789-,@*?. alnoprtudeg", max_size=30))
def test_arbitrary_text_either_parses_as_a_selector_or_raises_a_selector_error(text: str) -> None:
    try:
        selector = parse(text)
    except SelectorError:
        return
    assert ",".join(term.text for term in selector.terms).replace(" ", "") == "".join(text.split()).replace(" ", "")
