"""Tests for the report of cluster.corosync.

The report lists each difference between the files and the running values once, with the action that applies it.
"""

from __future__ import annotations

import pytest

from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.features.corosync.checks import corosync_report
from pvefleet.features.corosync.report import CorosyncReport, Origin, Reload, Waits
from tests.support.corosync_texts import cmap_text, conf_text
from tests.support.in_memory.world import World, make_corosync_world

ALL = ("pve01", "pve02", "pve03")


def codes(report: CorosyncReport) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in report.findings]


def drift(report: CorosyncReport) -> list[tuple[str, Waits, tuple[str, ...]]]:
    return [(row.key, row.waits, row.nodes) for row in report.drift]


def make_report(world: World) -> CorosyncReport:
    return corosync_report(world.facts(HA, SETTINGS))


def test_corosync_report_of_a_healthy_cluster_shows_the_configuration_and_no_drift() -> None:
    report = make_report(make_corosync_world(3))

    assert (report.findings, report.drift, report.exit_code) == ((), (), ExitCode.OK)
    assert (report.cluster, report.config_version, report.nodes_read, report.nodes_total) == ("lab", 3, 3, 3)
    assert {setting.key: setting.value for setting in report.settings}["totem.link_mode"] == "passive"
    assert not any(setting.key.startswith("node") for setting in report.settings)
    assert [(row.name, row.nodeid, row.votes) for row in report.members] == [(f"pve0{n}", n, 1) for n in (1, 2, 3)]
    assert {(row.cluster_version, row.local_version, row.running_version, row.same) for row in report.copies} == {
        (3, 3, 3, True)
    }
    assert {row.reload for row in report.copies} == {Reload.OK}
    assert report.times is not None
    assert report.times.worst_case == 8.03


def test_corosync_report_shows_each_effective_timer_with_its_formula_and_origin() -> None:
    text = conf_text(5, totem="token: 1000\nconsensus: 9000").replace(
        "linknumber: 1\n", "linknumber: 1\n    knet_ping_timeout: 900\n"
    )
    report = make_report(make_corosync_world(5, text=text))

    rows = {row.key: row for row in report.timers}
    assert {key: (row.value, row.configured, row.unit) for key, row in rows.items() if "interface" not in key} == {
        "token": (2950, 2950, "ms"),
        "consensus": (9000, 9000, "ms"),
        "join": (50, 50, "ms"),
        "token_retransmit": (702, 702, "ms"),
        "token_retransmits_before_loss_const": (4, 4, ""),
        "hold": (551, 551, "ms"),
    }
    assert (rows["token"].origin, rows["token"].how) == (Origin.COMPUTED, "1000 + 3 x 650")
    assert (rows["consensus"].origin, rows["consensus"].how) == (Origin.SET, "totem.consensus")
    assert (rows["join"].origin, rows["join"].how) == (Origin.DEFAULT, "")
    assert rows["interface.0.knet_ping_timeout"].how == "token / 2"
    assert rows["interface.1.knet_ping_timeout"].origin is Origin.SET
    assert codes(report) == [("TOT-I-0003", "lab")]
    assert report.exit_code is ExitCode.OK, "a note does not affect the exit code"


def test_corosync_conf_that_was_not_reloaded_is_reported_only_as_a_version_mismatch() -> None:
    world = make_corosync_world(3)
    world.write_conf(conf_text(version=4, totem="token: 5000"))

    report = make_report(world)

    assert drift(report) == [("totem.token", Waits.RELOAD, ALL)]
    (row,) = report.drift
    assert (row.record, row.local, row.running) == ("5000", "5000", None)
    assert codes(report) == [("CFG-W-0002", name) for name in ALL]
    assert report.exit_code is ExitCode.WARNING


def test_running_value_that_differs_from_corosync_conf_of_the_same_version_is_a_drift_finding() -> None:
    world = make_corosync_world(3)
    world.load_conf(conf_text(totem="token: 5000"), "pve02")

    report = make_report(world)

    assert drift(report) == [("totem.token", Waits.RELOAD, ("pve02",))]
    assert codes(report) == [("DRF-W-0001", "pve02")]
    token = next(row for row in report.timers if row.key == "token")
    assert (token.value, token.configured) == (5650, 3650)
    assert [(node_value.node, node_value.value) for node_value in token.differing] == [
        ("pve01", 3650),
        ("pve02", 5650),
        ("pve03", 3650),
    ]


def test_corosync_report_flags_a_node_whose_local_corosync_conf_is_outdated() -> None:
    world = make_corosync_world(3)
    newer = conf_text(version=4, totem="token: 5000")
    world.use_conf(newer)
    world["pve03"].local_conf = conf_text()

    report = make_report(world)

    assert ("totem.token", Waits.COPY, ("pve03",)) in drift(report)
    assert ("CFG-W-0003", "pve03") in codes(report)
    assert [row.same for row in report.copies] == [True, True, False]


@pytest.mark.parametrize(
    ("before", "after", "key"),
    [
        ("ip_version: ipv4-6", "ip_version: ipv4", "totem.ip_version"),
        ("secauth: on", "secauth: on\n  netmtu: 1400", "totem.netmtu"),
        ("linknumber: 1\n", "linknumber: 1\n    knet_transport: sctp\n", "totem.interface.1.knet_transport"),
    ],
)
def test_drift_in_a_setting_that_corosync_reads_only_at_startup_requires_a_restart(
    before: str, after: str, key: str
) -> None:
    world = make_corosync_world(3)
    text = conf_text(version=4).replace(before, after)
    world.write_conf(text)
    world.load_conf(conf_text(version=4))

    report = make_report(world)

    assert drift(report) == [(key, Waits.RESTART, ALL)]
    assert codes(report) == [("DRF-W-0002", "lab")], "identical drift on all nodes is one finding"
    assert all(name in report.findings[0].message for name in ALL)


@pytest.mark.parametrize("links", [1, 2])
def test_legacy_ringnumber_and_bindnetaddr_from_proxmox_ve_5_are_not_reported_as_drift(links: int) -> None:
    """corosync 3 does not read ``ringnumber``, and puts the address in the nodelist into ``bindnetaddr``."""
    text = conf_text(links=links)
    for link in range(links):
        text = text.replace(f"linknumber: {link}\n", f"bindnetaddr: 10.{77 + link}.0.1\n    ringnumber: {link}\n")

    report = make_report(make_corosync_world(links=links, text=text))

    assert "ringnumber: 0" in text
    assert (drift(report), codes(report)) == ([], [])


def test_drift_of_wait_for_all_is_judged_by_the_votequorum_flags() -> None:
    """A reload copies wait_for_all into corosync's cmap, where it has no effect."""
    world = make_corosync_world(3)
    text = conf_text(version=4, quorum="wait_for_all: 1")
    world.use_conf(text)
    assert drift(make_report(world)) == [("quorum.wait_for_all", Waits.RESTART, ALL)]

    world.quorum_flags = "WaitForAll "
    assert drift(make_report(world)) == []


def test_wait_for_all_implied_by_two_node_is_not_reported_as_drift() -> None:
    world = make_corosync_world(2, text=conf_text(2, quorum="two_node: 1"))
    world.quorum_flags = "2Node WaitForAll "
    assert drift(make_report(world)) == []


def test_link_timers_that_lag_one_reload_behind_the_token_are_only_a_note() -> None:
    world = make_corosync_world(3, links=1)
    text = conf_text(links=1, version=4, totem="token: 5000")
    world.write_conf(text)
    world.load_conf(text, lag=conf_text(links=1))

    report = make_report(world)

    assert [(row.key, row.waits, row.local, row.running) for row in report.drift] == [
        ("totem.interface.0.knet_ping_timeout", Waits.NEXT_RELOAD, "2825", "1825"),
        ("totem.interface.0.knet_ping_interval", Waits.NEXT_RELOAD, "1412", "912"),
    ]
    assert codes(report) == [("TOT-I-0009", "lab")]
    assert report.exit_code is ExitCode.OK


def test_link_address_changed_in_place_is_reported_as_the_cause_of_a_refused_reload() -> None:
    world = make_corosync_world(3)
    world.write_conf(conf_text(version=4).replace("10.78.0.1\n", "10.78.0.99\n"))
    world.override("cmap", (0, cmap_text(conf_text(), reload_status=7), ""))

    report = make_report(world)

    assert drift(report) == [("node.pve01.ring1_addr", Waits.REFUSED, ALL)]
    assert {("DRF-W-0005", "lab"), ("DRF-W-0004", "lab"), ("CFG-W-0002", "pve01")} <= set(codes(report))
    assert {row.reload for row in report.copies} == {Reload.REFUSED}


def test_different_corosync_conf_contents_with_the_same_config_version_are_critical() -> None:
    world = make_corosync_world(3)
    world["pve03"].shared_conf = world["pve03"].local_conf = conf_text(totem="token: 5000")
    report = make_report(world)
    assert ("DRF-E-0003", "lab") in codes(report)
    assert report.exit_code is ExitCode.CRITICAL


def test_corosync_report_flags_a_consensus_timeout_that_is_too_short_for_the_token() -> None:
    text = conf_text(5, totem="token: 5000\nconsensus: 6000")
    assert codes(make_report(make_corosync_world(5, text=text))) == [("TOT-E-0001", "lab")]


def test_corosync_report_flags_a_long_token_timeout_only_if_ha_resources_exist() -> None:
    world = make_corosync_world(3, text=conf_text(totem="token: 14000"))
    assert codes(make_report(world)) == []
    world.add("vm:100", "pve02")
    assert codes(make_report(world)) == [("TOT-E-0004", "lab")]


def test_corosync_report_flags_an_inline_comment_in_corosync_conf_before_the_next_restart() -> None:
    world = make_corosync_world(3)
    world.write_conf(conf_text(totem="token: 5000 # more"))
    report = make_report(world)
    assert ("EDT-E-0005", "lab") in codes(report)
    assert next(row for row in report.timers if row.key == "token").configured is None
    assert report.times is not None, "the timeouts are derived from the running values"


def test_corosync_report_shows_the_configuration_without_quorum_or_a_running_corosync() -> None:
    world = make_corosync_world(3)
    for index, node in enumerate(world.nodes.values()):
        node.partition = index
    report = make_report(world)
    assert ("QUO-E-0001", "lab") in codes(report)
    assert (len(report.settings), len(report.members), report.drift) == (8 + 1, 3, ())
    assert all(row.same for row in report.copies)
    assert report.exit_code is ExitCode.CRITICAL

    for node in world.nodes.values():
        node.corosync = "stopped"
    report = make_report(world)
    assert {row.running_version for row in report.copies} == {None}
    assert {row.reload for row in report.copies} == {Reload.UNKNOWN}
    assert {row.value for row in report.timers} == {None}
    assert next(row for row in report.timers if row.key == "token").configured == 3650


def test_corosync_report_uses_the_local_corosync_conf_when_pmxcfs_hangs() -> None:
    world = make_corosync_world(3)
    for node in world.nodes.values():
        node.pmxcfs = "hung"
    report = make_report(world)
    assert report.config_version == 3
    assert {(row.cluster_version, row.local_version, row.same) for row in report.copies} == {(None, 3, None)}
    assert ("PMX-E-0002", "pve01") in codes(report)


def test_corosync_report_shows_the_versions_of_an_unreachable_node_as_unknown() -> None:
    world = make_corosync_world(3)
    world["pve02"].unreachable = UnreachableReason.TIMEOUT
    report = make_report(world)
    row = next(row for row in report.copies if row.name == "pve02")
    assert (row.cluster_version, row.local_version, row.running_version, row.same) == (None, None, None, None)
    assert row.reload is Reload.UNKNOWN
    assert row.note


def test_corosync_report_exits_11_if_no_node_responds_and_is_empty_for_a_standalone_node() -> None:
    world = make_corosync_world(1)
    world["pve01"].unreachable = UnreachableReason.TIMEOUT
    assert make_report(world).exit_code is ExitCode.NO_NODE_READ

    world = make_corosync_world(1)
    world["pve01"].corosync = "absent"
    report = make_report(world)
    assert (report.settings, report.members, report.timers, report.times) == ((), (), (), None)
    assert report.copies[0].note == "not in a cluster"


def test_corosync_report_exits_13_if_a_corosync_conf_cannot_be_parsed() -> None:
    world = make_corosync_world(3)
    world["pve02"].local_conf = "totem {\n"
    report = make_report(world)
    assert ("CFG-E-0007", "pve02") in codes(report)
    assert report.exit_code is ExitCode.NOT_UNDERSTOOD


def test_corosync_report_for_a_single_node_shows_only_its_files_but_all_members() -> None:
    report = corosync_report(make_corosync_world(3).facts(here="pve02"))
    assert (report.here, [row.name for row in report.copies], len(report.members)) == ("pve02", ["pve02"], 3)
