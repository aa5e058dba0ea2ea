"""The effective timers match those that corosync computes, and the derived timeouts exceed the measured times."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from parsers import corosync_cmapctl, corosync_conf
from parsers.errors import ParseError
from pvefleet.model.quorum.timers import (
    cluster_timers,
    configured_timers,
    derive_timeouts,
    max_timers,
    running_timers,
    slowest_timers,
)
from pvefleet.model.quorum.totem import LinkTimers, TotemTimers
from tests.support.corosync_texts import cmap_text, conf_text
from tests.support.in_memory.world import make_corosync_world

FIXTURES = Path(__file__).resolve().parents[2] / "fixtures"


def timers_for(totem: str = "", nodes: int = 3, links: int = 2) -> TotemTimers:
    return configured_timers(corosync_conf.read(conf_text(nodes, links=links, totem=totem)))


def test_running_timers_of_a_real_node_match_those_computed_from_its_configuration() -> None:
    """The third node joined with the last reload, so the link timers still follow the token of two nodes."""
    timers = running_timers(
        corosync_cmapctl.read((FIXTURES / "pve-9.2/corosync_cmapctl--all-onelink-3of3.out").read_text(encoding="utf-8"))
    )

    assert timers is not None
    computed = timers_for("token_coefficient: 125", links=1)
    assert (computed.token, computed.consensus, computed.hold, computed.token_retransmit) == (3125, 3750, 585, 744)
    assert timers.links == (LinkTimers(0, 750, 1500, 2),)
    assert computed.links == (LinkTimers(0, 781, 1562, 2),)
    assert (timers.nodes, timers.token, timers.consensus, timers.join) == (
        3,
        computed.token,
        computed.consensus,
        computed.join,
    )
    assert (timers.hold, timers.token_retransmit, timers.token_retransmits_before_loss_const) == (585, 744, 4)


@pytest.mark.parametrize(
    ("totem", "nodes", "token", "consensus"),
    [
        ("", 1, 3000, 3600),
        ("", 2, 3000, 3600),
        ("", 3, 3650, 4380),
        ("", 5, 4950, 5940),
        ("", 16, 12100, 14520),
        ("", 32, 22500, 27000),
        ("token: 1000", 5, 2950, 3540),
        ("token: 1000\ntoken_coefficient: 0", 32, 1000, 1200),
        ("token: 5000\nconsensus: 6000", 5, 6950, 6000),
        ("token: 0", 2, 3000, 3600),
    ],
)
def test_token_timeout_grows_with_the_node_count_and_consensus_with_the_token(
    totem: str, nodes: int, token: int, consensus: int
) -> None:
    timers = timers_for(totem, nodes)
    assert (timers.token, timers.consensus) == (token, consensus)


@pytest.mark.parametrize(("without", "token"), [(0, 4300), (1, 3650), (2, 3000), (4, 3000)])
def test_the_token_grows_only_with_nodes_that_have_an_address_on_link_0(without: int, token: int) -> None:
    """Measured with four nodes, a token of 1000 ms and this coefficient: 2300 ms with link 0, 1000 ms without."""
    text = conf_text(4)
    for number in range(1, without + 1):
        text = text.replace(f"    ring0_addr: 10.77.0.{number}\n", "")
    conf = corosync_conf.read(text)

    assert configured_timers(conf).token == token
    assert configured_timers(conf).nodes == 4
    assert configured_timers(conf, 5).token == (token if without == 4 else token + (650 if 4 - without >= 2 else 0))


@pytest.mark.parametrize(
    ("token", "coefficient", "retransmit", "hold", "interval", "timeout"),
    [(1000, 0, 238, 180, 250, 500), (2000, 0, 476, 370, 500, 1000), (2000, 125, 505, 394, 531, 1062)],
)
def test_retransmit_hold_and_link_timers_match_the_values_observed_in_corosync(
    token: int, coefficient: int, retransmit: int, hold: int, interval: int, timeout: int
) -> None:
    timers = timers_for(f"token: {token}\ntoken_coefficient: {coefficient}")
    assert (timers.token_retransmit, timers.hold) == (retransmit, hold)
    assert timers.links == (LinkTimers(0, interval, timeout, 2), LinkTimers(1, interval, timeout, 2))


def test_per_link_timer_setting_applies_only_to_its_own_link() -> None:
    text = conf_text().replace("linknumber: 1\n", "linknumber: 1\n    knet_ping_timeout: 900\n    knet_pong_count: 5\n")
    first, second = configured_timers(corosync_conf.read(text)).links
    assert (first.ping_timeout, first.pong_count) == (1825, 2)
    assert (second.ping_timeout, second.ping_interval, second.pong_count) == (900, 365, 5)


def test_non_numeric_token_raises_a_parse_error_instead_of_using_the_default() -> None:
    with pytest.raises(ParseError) as raised:
        timers_for("token: 5000 # more")
    assert "token" in str(raised.value)


def test_running_timers_ignore_the_cmap_entries_left_by_a_removed_link() -> None:
    text = cmap_text(conf_text(links=2))
    without_link_0 = "".join(line for line in text.splitlines(keepends=True) if ".ring0_addr" not in line)
    timers = running_timers(corosync_cmapctl.read(without_link_0))
    assert timers is not None
    assert [link.link for link in timers.links] == [1]


def test_running_timers_are_none_if_the_cmap_has_no_runtime_values() -> None:
    assert running_timers(corosync_cmapctl.read("totem.config_version (u64) = 3\n")) is None


# Lab measurements: node count, totem settings, and the longest node loss and restart times in seconds.
MEASURED = [
    (3, "token: 300\ntoken_coefficient: 0", 0.68, 2.36),
    (3, "token: 1000", 3.47, 3.73),
    (3, "", 8.02, 4.68),
    (5, "token: 1000", 6.48, 4.35),
    (5, "", 10.37, 6.68),
    (16, "token: 1000\ntoken_coefficient: 0", 2.22, 2.89),
    (16, "", 26.17, 8.95),
    (32, "token: 1000\ntoken_coefficient: 0", 2.41, 3.05),
    (32, "", 48.9, 19.44),
]


@pytest.mark.parametrize(("nodes", "totem", "loss", "restart"), MEASURED)
def test_derived_timeouts_cover_every_lab_measurement_and_node_loss_by_a_small_margin(
    nodes: int, totem: str, loss: float, restart: float
) -> None:
    times = derive_timeouts(timers_for(totem, nodes))
    assert loss <= times.node_loss <= loss + 1.2
    assert restart < times.rejoin
    assert times.worst_case < times.cut_shows == pytest.approx(times.worst_case + 3)


def test_derived_timeouts_of_a_default_cluster_exceed_the_times_observed_on_a_real_one() -> None:
    times = derive_timeouts(timers_for("token_coefficient: 125"))
    assert times.link_loss > 1.3
    assert times.link_return > 2.9, "an added link was connected after 2.9 s"
    assert times.reload > 1.1
    assert times.restart > 1.6
    assert times.rejoin > 14.6, "after a restart of all three nodes, /etc/pve was writable on all after 14.6 s"
    assert times.ha_return > 9
    assert times.cut_shows > 9, "a partitioned cluster appeared healthy for 8 to 9 s"


def test_cluster_timers_are_those_of_the_slowest_node_if_the_nodes_disagree() -> None:
    world = make_corosync_world(3)
    world.load_conf(conf_text(totem="token: 9000\ntoken_coefficient: 0"), "pve02")
    timers = cluster_timers(world.facts())
    assert timers is not None
    assert (timers.token, timers.consensus) == (9.0, 10.8)


def test_cluster_timers_fall_back_to_the_newest_corosync_conf_and_are_none_without_one() -> None:
    world = make_corosync_world(3)
    world.write_conf(conf_text(version=4, totem="token: 7000"), "pve03")
    for node in world.nodes.values():
        node.corosync = "stopped"
    timers = cluster_timers(world.facts())
    assert timers is not None
    assert timers.token == 7.65

    for node in world.nodes.values():
        node.corosync = "absent"
    assert cluster_timers(world.facts()) is None


@pytest.mark.slow
@given(
    st.lists(
        st.builds(lambda token, nodes: timers_for(f"token: {token}", nodes), st.integers(100, 9999), st.integers(1, 9))
    )
)
def test_slowest_timers_give_timeouts_at_least_as_long_as_those_of_each_node(node_timers: list[TotemTimers]) -> None:
    longest = slowest_timers(node_timers)
    assert (longest is None) == (not node_timers)
    for timers in node_timers:
        assert longest is not None
        assert max_timers(derive_timeouts(longest), derive_timeouts(timers)) == derive_timeouts(longest)


@pytest.mark.slow
@given(st.integers(30, 60000), st.integers(0, 5000), st.integers(1, 40), st.integers(1, 8))
def test_timers_read_from_the_cmap_equal_those_computed_from_corosync_conf(
    token: int, coefficient: int, nodes: int, links: int
) -> None:
    text = conf_text(nodes, links=links, totem=f"token: {token}\ntoken_coefficient: {coefficient}")
    assert running_timers(corosync_cmapctl.read(cmap_text(text))) == configured_timers(corosync_conf.read(text))
