"""Tests that cluster.check reports each fault as exactly one finding and applies waivers and code filters."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.pve.ha import HA
from pvefleet.features.certificates.sources.certificates import CERTIFICATES
from pvefleet.features.status.check import check_report
from pvefleet.features.status.check_report import CheckReport, Waiver
from tests.support.certificates import CA_CERTIFICATE, NODE_CERTIFICATE, openssl_output
from tests.support.in_memory.node import NOW
from tests.support.in_memory.world import World

SECTIONS = (GUESTS, HEALTH, CERTIFICATES)


def check(world: World, **options: object) -> CheckReport:
    return check_report(world.facts(*SECTIONS), **options)  # type: ignore[arg-type]


def codes(world: World) -> list[tuple[str, str]]:
    return [(finding.code, finding.subject) for finding in check(world).findings]


def override_on_pve02(source: str, text: str, *, exit: int = 0, err: str = "") -> Callable[[World], None]:
    def inject_fault(world: World) -> None:
        world["pve02"].overrides[source] = (exit, text, err)

    return inject_fault


def test_cluster_check_reports_no_findings_for_a_healthy_cluster() -> None:
    report = check(World(3))

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK


KNET = "stats.knet.node1.link0.{} ({}) = {}\n"


def knet(latency: int, mtu: int) -> str:
    rows = (("connected", "u8", 1), ("down_count", "u32", 1), ("enabled", "u8", 1), ("latency_ave", "u32", latency))
    return "".join(KNET.format(*row) for row in (*rows, ("latency_max", "u32", latency * 2), ("mtu", "u32", mtu)))


@pytest.mark.parametrize(
    ("inject_fault", "expected"),
    [
        (
            override_on_pve02("conf-test", "", exit=8, err="parser error: Missing closing brace"),
            ("CFG-E-0007", "pve02"),
        ),
        (override_on_pve02("corosync-version", "Corosync Cluster Engine, version '3.1.7'\n"), ("VER-W-0002", "lab")),
        (override_on_pve02("authkey", "b" * 64 + "  /etc/corosync/authkey\n"), ("CFG-E-0008", "lab")),
        (override_on_pve02("names", "pve02 127.0.1.1 10.77.0.2\n"), ("NAM-W-0001", "pve02")),
        (override_on_pve02("names", "pve02\n"), ("NAM-W-0001", "pve02")),
        (override_on_pve02("names", "pve02 10.77.0.2\npve01 192.0.2.9\n"), ("NAM-W-0002", "pve01")),
        (lambda world: world["pve02"].units.update(pvescheduler="inactive"), ("SVC-W-0001", "pve02")),
        (
            override_on_pve02("corosync-log", "[KNET  ] link: host: 1 link: 0 is down\n" * 3),
            ("LNK-W-0002", "pve02-pve01/link0"),
        ),
        (override_on_pve02("corosync-log", "[TOTEM ] Retransmit List: 1f 20\n"), ("LNK-W-0005", "pve02")),
        (override_on_pve02("knet", knet(9000, 1397)), ("LNK-W-0003", "pve02-pve01/link0")),
        (override_on_pve02("knet", knet(300, 469)), ("LNK-W-0004", "pve02-pve01/link0")),
        (override_on_pve02("key-files", ".ssh/authorized_keys .ssh/authorized_keys2\n"), ("PRE-I-0001", "pve02")),
        (override_on_pve02("ntp", "no\n"), ("CLK-W-0002", "pve02")),
        (override_on_pve02("ntp", "", exit=1, err="Failed to connect"), ("OUT-W-0002", "pve02")),
        (override_on_pve02("ntp", "oui\n"), ("OUT-E-0001", "pve02")),
        (
            override_on_pve02("certificates", openssl_output(NODE_CERTIFICATE, ends="Nov 29 00:00:00 2026 GMT")),
            ("CRT-W-0001", "pve02"),
        ),
        (
            override_on_pve02("certificates", openssl_output(NODE_CERTIFICATE, ends="Jan  1 00:00:00 2020 GMT")),
            ("CRT-E-0002", "pve02"),
        ),
        (override_on_pve02("certificates", "missing=/etc/pve/pve-root-ca.pem\n"), ("CRT-W-0003", "pve02")),
        (
            override_on_pve02("certificates", "missing=/etc/pve/local/pve-ssl.pem\nfile=/etc/pve/x\n"),
            ("OUT-E-0001", "pve02"),
        ),
        (override_on_pve02("certificates", openssl_output(NODE_CERTIFICATE, mark="CD")), ("CRT-W-0005", "pve02")),
        (override_on_pve02("certificate-signed", "no\n"), ("CRT-W-0006", "pve02")),
        (override_on_pve02("certificate-served", "", exit=1, err="nothing there"), ("CRT-W-0007", "pve02")),
    ],
)
def test_cluster_check_reports_each_node_fault_as_exactly_one_finding(
    inject_fault: Callable[[World], None], expected: tuple[str, str]
) -> None:
    world = World(3)
    inject_fault(world)

    assert codes(world) == [expected]


def service_findings(world: World) -> list[tuple[str, str]]:
    facts = world.facts(*SECTIONS, HA)
    return [(finding.code, finding.subject) for finding in check_report(facts, only=["SVC"]).findings]


@pytest.mark.parametrize("state", ["inactive", "failed"])
def test_inactive_ha_services_are_one_info_finding_while_there_are_no_ha_resources(state: str) -> None:
    world = World(3)
    for node in world.nodes.values():
        node.units |= {"pve-ha-crm": state, "pve-ha-lrm": state}
    warnings = [("SVC-W-0001", name) for name in world.nodes for _ in range(2)]

    assert service_findings(world) == ([("SVC-I-0002", "lab")] if state == "inactive" else warnings)

    world.add("vm:100", "pve01")
    assert service_findings(world) == warnings


def set_corosync_log(world: World, name: str, *lines: tuple[float, str]) -> None:
    """Set the last hour of the corosync journal on node *name*. Each line has an offset on that node's clock."""
    text = "".join(f"{NOW + offset:.6f} {name} corosync[900]:   {message}\n" for offset, message in lines)
    world[name].overrides["corosync-log"] = (0, text, "")


STARTS = "[MAIN  ] Corosync Cluster Engine 3.1.9 starting up"


def link(peer: int, number: int, state: str) -> str:
    return f"[KNET  ] {'link' if state == 'down' else 'rx'}: host: {peer} link: {number} is {state}"


def test_a_link_outage_during_the_peers_reboot_is_not_reported_as_flapping() -> None:
    """pve02 was rebooted, and its clock is ahead."""
    world = World(3)
    world["pve02"].clock = 0.9
    links_down = [(-600.0 + number, link(2, number, "down")) for number in (0, 1)]
    links_up = [(-480.0 + number, link(2, number, "up")) for number in (0, 1)]
    set_corosync_log(world, "pve01", *links_down, *links_up)
    set_corosync_log(world, "pve03", *links_down, *links_up)
    set_corosync_log(world, "pve02", (-481.0, STARTS))
    assert codes(world) == []

    set_corosync_log(world, "pve01", (-900.0, link(2, 1, "down")), (-890.0, link(2, 1, "up")), *links_down, *links_up)
    assert codes(world) == [("LNK-W-0002", "pve01-pve02/link1")], "link 1 recovered before the reboot"
    assert "went down once" in check(world).findings[0].message


def test_the_lost_link_to_a_removed_node_is_not_reported_as_flapping() -> None:
    world = World(3)
    set_corosync_log(world, "pve01", (-60.0, link(4, 0, "down")))
    assert codes(world) == []


def test_a_link_outage_just_after_a_corosync_restart_is_not_reported_as_flapping() -> None:
    world = World(3)
    set_corosync_log(world, "pve02", (-60.0, STARTS))
    set_corosync_log(world, "pve01", (-59.0, link(2, 0, "down")), (-58.0, link(2, 0, "up")))
    assert codes(world) == []


def test_a_corosync_link_that_is_still_down_is_not_reported_as_flapping() -> None:
    world = World(3)
    world.cut.add(("pve02", 1))
    set_corosync_log(world, "pve01", (-60.0, link(2, 1, "down")))
    assert codes(world) == [("LNK-W-0001", "pve02/link1")]

    world = World(3)
    world.kill("pve02")
    set_corosync_log(world, "pve01", (-60.0, link(2, 0, "down")), (-60.0, link(2, 1, "down")))
    assert codes(world) == [("NOD-E-0001", "pve02")]


def test_a_node_certificate_is_not_reported_until_two_weeks_before_it_expires() -> None:
    world = World(3)
    override_on_pve02("certificates", openssl_output(NODE_CERTIFICATE, ends="Dec  5 00:00:00 2026 GMT"))(world)
    assert codes(world) == []


def test_an_expiring_cluster_ca_is_reported_once_for_the_whole_cluster() -> None:
    world = World(3)
    for node in world.nodes.values():
        node.overrides["certificates"] = (0, openssl_output(CA_CERTIFICATE, ends="Jan 10 00:00:00 2027 GMT"), "")

    assert codes(world) == [("CRT-W-0004", "lab")]


@pytest.mark.slow
def test_cluster_check_reports_risky_node_counts_and_a_single_corosync_link() -> None:
    assert codes(World(2)) == [("ARC-W-0001", "lab")]
    assert codes(World(4)) == [("ARC-W-0002", "lab")]
    assert codes(World(3, links=1)) == [("ARC-W-0003", "lab")]
    assert codes(World(5)) == []
    assert codes(World(33)) == [("ARC-I-0005", "lab")]


def test_cluster_check_warns_if_corosync_timeouts_are_too_long_for_ha() -> None:
    world = World(3)
    text = world.answer("pve01", "cmap")[1]
    slow = "runtime.config.totem.token (u32) = 20000\nruntime.config.totem.consensus (u32) = 24000\n"
    world["pve01"].overrides["cmap"] = (0, text + slow, "")

    assert codes(world) == [("ARC-W-0006", "lab")]


def test_check_only_filters_by_area_or_code_and_rejects_an_unknown_prefix() -> None:
    world = World(2)
    world.cut.add(("pve02", 1))

    assert {finding.code for finding in check(world, only=["LNK"]).findings} == {"LNK-W-0001"}
    assert {finding.code for finding in check(world, only=["ARC-W-0001"]).findings} == {"ARC-W-0001"}
    with pytest.raises(UsageError):
        check(world, only=["NOPE"])


def waiver(code: str = "ARC-W-0001", subject: str = "", expires: str = "2027-01-01") -> Waiver:
    return Waiver(code, subject, "ops", "a test bed", expires)


def test_a_waived_finding_is_listed_but_does_not_affect_the_exit_code() -> None:
    report = check(World(2), waivers=[waiver()])

    assert report.findings == ()
    assert report.exit_code is ExitCode.OK
    assert [waived.finding.code for waived in report.waived] == ["ARC-W-0001"]


def test_an_expired_waiver_or_one_for_another_subject_is_reported_as_unused() -> None:
    for idle in (waiver(subject="other"), waiver(expires="2026-11-20")):
        report = check(World(2), waivers=[idle])
        assert [finding.code for finding in report.findings] == ["ARC-W-0001"]
        assert report.idle_waivers == (idle,)


def test_a_waiver_still_applies_on_its_expiry_date() -> None:
    assert check(World(2), waivers=[waiver(expires="2026-11-21")]).findings == ()


def test_cluster_check_skips_health_checks_whose_facts_were_not_requested() -> None:
    report = check_report(World(3).facts(GUESTS))

    assert report.findings == ()
