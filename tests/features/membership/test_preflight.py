"""Test the pre-checks for a join: each failed precondition produces one finding."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.node import CommandResult
from pvefleet.core.report import SuiteOutcome, SuiteTest
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.preflight import PREFLIGHT
from pvefleet.features.membership import preflight
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.preflight_records import Candidate, Pairs, PreflightReport
from pvefleet.features.membership.preflight_report import preflight_report
from pvefleet.features.wizards import cluster_plan
from pvefleet.model.nodes.standing import Standing, node_standing, restrict_to_nodelist
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.network import Network

NEW = "pve09"


@dataclass
class JoinScenario:
    """A cluster model, by default of three members, with the joining nodes and the network between them."""

    world: World = field(default_factory=lambda: World(3))
    network: Network = field(default_factory=Network)
    newcomers: tuple[str, ...] = (NEW,)

    def __post_init__(self) -> None:
        for name in self.newcomers:
            self.world.add_standalone_node(name)

    def candidate(self, name: str, *, votes: int = 1) -> Candidate:
        links = tuple((link, f"10.{77 + link}.0.{self.world[name].nodeid}") for link in range(self.world.links))
        return Candidate(name, links, votes)

    def report(self, *names: str) -> PreflightReport:
        facts = self.world.facts(PREFLIGHT, HA)
        candidates = [self.candidate(name) for name in names or self.newcomers]
        return preflight_report(
            facts,
            candidates,
            supplement_from_facts(facts, self.network.probe_all_pairs(select_participants(facts, candidates))),
        )

    def finding_keys(self, *names: str) -> list[tuple[str, str]]:
        return [
            (finding.code, finding.subject)
            for finding in self.report(*names).findings
            if finding.code != KEYS_NOT_EXCHANGED
        ]


KEYS_NOT_EXCHANGED = "PFL-I-0032"
"""This finding is normally present, because the nodes of these cluster models have not exchanged SSH keys."""

Fault = Callable[[JoinScenario], object]


def override_source(source: str, text: str, exit_: int = 0, err: str = "", *, on: str = NEW) -> Fault:
    return lambda scenario: scenario.world[on].overrides.update({source: (exit_, text, err)})


def set_node_attribute(attribute: str, value: object, *, on: str = NEW) -> Fault:
    return lambda scenario: setattr(scenario.world[on], attribute, value)


def set_corosync_conf(scenario: JoinScenario, text: str) -> None:
    for source in ("conf-local", "conf-cluster"):
        scenario.world[NEW].overrides[source] = (0, text, "")


def another_cluster(scenario: JoinScenario) -> None:
    """Give the joining node the corosync.conf of a different cluster."""
    set_corosync_conf(
        scenario, str(World(5, name="other").answer("pve01", "conf-local")[1]).replace("version: 3", "version: 9")
    )


def removed(scenario: JoinScenario) -> None:
    """Give the joining node an old corosync.conf of this cluster, as a removed node has."""
    set_corosync_conf(
        scenario, str(scenario.world.answer("pve01", "conf-local")[1]).replace("config_version: 3", "config_version: 2")
    )


def broke_off(scenario: JoinScenario) -> None:
    """Simulate an interrupted join: the node is in the nodelist but has no corosync key."""
    scenario.world.standalone_nodes.clear()
    scenario.world[NEW].overrides["authkey"] = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")


def away(scenario: JoinScenario) -> None:
    """Make the joining node a member whose corosync is stopped."""
    scenario.world.standalone_nodes.clear()
    scenario.world[NEW].corosync = "stopped"


def two_gone(scenario: JoinScenario) -> None:
    """Kill two of the three members, so that the cluster loses quorum."""
    scenario.world.kill("pve02")
    scenario.world.kill("pve03")


def earlier_guest(scenario: JoinScenario) -> None:
    """Leave a guest configuration under the joining node's name in the cluster."""
    listing = f'{{"version": 2, "ids": {{"105": {{"node": "{NEW}", "type": "lxc", "version": 1}}}}}}'
    for name in ("pve01", "pve02", "pve03"):
        scenario.world[name].overrides["vmlist"] = (0, listing, "")


def link_fault(fault: str, link: int = 0) -> Fault:
    """Return a fault that adds all paths of *link* to and from the joining node to the ``Network`` set *fault*."""

    def spoil(scenario: JoinScenario) -> None:
        for other in ("pve01", "pve02", "pve03"):
            getattr(scenario.network, fault).update({(NEW, other, link), (other, NEW, link)})

    return spoil


def slow(scenario: JoinScenario) -> None:
    """Give link 0 of the joining node a latency of 7 ms."""
    for other in ("pve01", "pve02", "pve03"):
        scenario.network.latency.update({(NEW, other, 0): 7.0, (other, NEW, 0): 7.0})


def late(scenario: JoinScenario) -> None:
    """Start the joining node's probe 7 seconds late, and drop its datagrams on link 0."""
    link_fault("lost")(scenario)
    scenario.network.late[NEW] = 7.0


CASES: tuple[tuple[str, str, Fault], ...] = (
    ("NOD-E-0011", NEW, set_node_attribute("hostname", "pve08")),
    ("CFG-E-0004", NEW, another_cluster),
    ("PFL-E-0004", NEW, lambda scenario: scenario.world.kill(NEW)),
    ("PFL-E-0004", NEW, override_source("interfaces", "", 1, "boom")),
    ("PFL-E-0004", NEW, set_node_attribute("pmxcfs", "stopped")),
    ("PFL-W-0005", NEW, override_source("free", "1048576\n")),
    ("PFL-E-0006", NEW, broke_off),
    ("PFL-E-0007", NEW, away),
    ("PFL-E-0008", NEW, removed),
    ("PFL-E-0008", NEW, override_source("authkey", "b" * 64 + "  /etc/corosync/authkey\n")),
    ("PFL-E-0009", NEW, lambda scenario: scenario.world.vm(100, NEW)),
    ("PFL-E-0010", NEW, override_source("names", f"{NEW} 127.0.1.1\n")),
    ("PFL-E-0010", NEW, override_source("names", f"{NEW}\n")),
    ("PFL-E-0010", NEW, override_source("names", f"{NEW} 192.0.2.77\n")),
    ("PFL-W-0012", NEW, earlier_guest),
    ("PFL-W-0013", NEW, override_source("cluster-files", f"node {NEW}\nfile jobs.cfg\n")),
    ("PFL-W-0014", f"{NEW}/local-zfs", override_source("replication-storages", "dir: local\n\tpath /var/lib/vz\n")),
    ("PFL-E-0016", NEW, set_node_attribute("version", "8.4.1")),
    ("PFL-W-0017", NEW, set_node_attribute("version", "9.1.2")),
    ("PFL-W-0018", NEW, set_node_attribute("clock", 4.0)),
    ("CLK-W-0002", NEW, override_source("ntp", "no\n")),
    ("PFL-E-0019", "lab", two_gone),
    ("PFL-E-0020", "lab", set_node_attribute("corosync", "stopped", on="pve02")),
    ("PFL-E-0021", "lab", lambda scenario: setattr(scenario.world, "device", QDeviceModel())),
    ("PFL-E-0024", "lab", override_source("cluster-files", "node pve01\nlocked\n", on="pve01")),
    ("CFG-E-0008", "lab", override_source("authkey", "b" * 64 + "  /etc/corosync/authkey\n", on="pve02")),
    ("PFL-E-0025", NEW, lambda scenario: scenario.network.closed.add((NEW, 22))),
    ("PFL-E-0026", f"{NEW}/link0", link_fault("lost")),
    ("PFL-W-0027", NEW, lambda scenario: scenario.network.closed.add((NEW, 8006))),
    ("PFL-W-0028", f"{NEW}/link0", link_fault("small_mtu")),
    ("PFL-W-0029", f"{NEW}/link0", slow),
    ("PFL-W-0030", f"{NEW}/link0", link_fault("no_ping_reply")),
    ("PFL-W-0031", NEW, lambda scenario: scenario.network.names.update({("pve01", NEW): ["192.0.2.77"]})),
    ("PFL-W-0035", f"{NEW}/link0", late),
    ("PFL-W-0033", NEW, lambda scenario: scenario.network.broken.update({NEW: CommandResult(127, b"", b"no python3")})),
    ("PFL-W-0038", NEW, override_source("corosync-version", "Corosync Cluster Engine, version '3.1.7'\n")),
    ("PFL-W-0039", "pve02/link1", lambda scenario: scenario.world.cut.add(("pve02", 1))),
    ("PFL-W-0041", f"{NEW}/link0", link_fault("lossy")),
    ("NOD-W-0014", "pve02", override_source("host-key", "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", on="pve02")),
    ("PFL-W-0040", NEW, override_source("guest-tasks", "UPID:pve09:0000A1B2:0009FD5B:6B01211B:aptupdate::root@pam:\n")),
)
TESTED_SEPARATELY = frozenset(
    {"PFL-E-0001", "PFL-I-0002", "PFL-E-0003", "PFL-E-0011", "PFL-W-0015", "PFL-W-0022"}
    | {"PFL-E-0023", KEYS_NOT_EXCHANGED, "PFL-I-0034", "PFL-E-0036", "PFL-E-0037"}
)
"""These codes are not in ``CASES`` because they have their own tests."""


def test_preflight_passes_for_an_empty_standalone_node() -> None:
    report = JoinScenario().report()
    assert [finding.code for finding in report.findings] == [KEYS_NOT_EXCHANGED]
    assert report.exit_code is ExitCode.OK
    assert [(row.name, row.standing, row.comes) for row in report.nodes] == [
        ("pve01", Standing.MEMBER, False),
        ("pve02", Standing.MEMBER, False),
        ("pve03", Standing.MEMBER, False),
        (NEW, Standing.ALONE, True),
    ]


@pytest.mark.parametrize(("code", "subject", "fault"), CASES)
def test_preflight_reports_one_finding_for_each_failed_precondition(code: str, subject: str, fault: Fault) -> None:
    scenario = JoinScenario()
    fault(scenario)
    assert scenario.finding_keys() == [(code, subject)]


def test_every_preflight_finding_code_has_a_test_case() -> None:
    codes = {entry.code for entry in CATALOGUE if entry.code.startswith("PFL-")}
    assert codes == {code for code, _, _ in CASES if code.startswith("PFL-")} | TESTED_SEPARATELY


def test_preflight_without_joining_nodes_checks_the_network_between_the_members() -> None:
    scenario = JoinScenario(newcomers=())
    scenario.network.closed.add(("pve02", 22))
    facts = scenario.world.facts(PREFLIGHT)
    report = preflight_report(
        facts, [], supplement_from_facts(facts, scenario.network.probe_all_pairs(select_participants(facts, [])))
    )
    assert [(finding.code, finding.subject) for finding in report.findings if finding.code != KEYS_NOT_EXCHANGED] == [
        ("PFL-E-0025", "pve02")
    ]


def test_preflight_reports_no_lost_storage_for_a_node_without_storage_cfg() -> None:
    scenario = JoinScenario()
    override_source("replication-storages", "", 44)(scenario)
    assert scenario.finding_keys() == [("PFL-W-0014", f"{NEW}/local-zfs")]


def test_preflight_reports_each_failed_acceptance_test_as_a_finding() -> None:
    scenario = JoinScenario()
    facts, candidates = scenario.world.facts(PREFLIGHT), [scenario.candidate(NEW)]
    tests = [
        SuiteTest(NEW, "it has no guests", SuiteOutcome.FAILED, "100.conf"),
        SuiteTest(NEW, "its clock is ours", SuiteOutcome.PASSED, ""),
        SuiteTest("", "all have one release", SuiteOutcome.FAILED, "8, 9"),
    ]
    report = preflight_report(facts, candidates, Pairs(()), tests)
    assert [(finding.code, finding.subject) for finding in report.findings] == [
        ("PFL-E-0036", NEW),
        ("PFL-E-0036", "@lab"),
    ]


def test_preflight_exit_code_follows_the_most_severe_finding() -> None:
    scenario = JoinScenario()
    slow(scenario)
    assert scenario.report().exit_code is ExitCode.WARNING
    scenario.world.vm(100, NEW, status="running")
    report = scenario.report()
    assert report.exit_code is ExitCode.CRITICAL
    assert report.findings[0].severity is Severity.CRITICAL


def test_preflight_notes_an_existing_member_and_skips_its_other_checks() -> None:
    assert JoinScenario().finding_keys("pve02") == [("PFL-I-0002", "pve02")]


# -- links ------------------------------------------------------------------------------------------------------------


def test_preflight_reports_a_stale_nodelist_entry_without_blocking_the_join() -> None:
    scenario = JoinScenario()
    broke_off(scenario)

    findings = scenario.report(NEW).findings

    assert [finding.code for finding in findings if finding.code != KEYS_NOT_EXCHANGED] == ["PFL-E-0006"], (
        "no missing vote is reported, because the join removes the entry"
    )
    assert not cluster_plan.blocking_findings(findings)


def arm_watchdog(scenario: JoinScenario, name: str) -> None:
    scenario.world[name].overrides["ha-watchdog"] = (0, "armed\n", "")


@pytest.mark.parametrize(("newcomers", "is_reported"), [((NEW, "pve10"), True), ((NEW,), False)], ids=["two", "one"])
def test_preflight_warns_of_the_founding_node_watchdog_only_if_a_second_node_will_join(
    newcomers: tuple[str, ...], is_reported: bool
) -> None:
    scenario = JoinScenario(World(0), newcomers=newcomers)
    arm_watchdog(scenario, NEW)

    assert (("JOI-W-0002", NEW) in scenario.finding_keys()) is is_reported


@pytest.mark.parametrize(
    ("links", "subjects"),
    [
        (((0, "10.77.0.4"),), [f"{NEW}/link1"]),
        (((0, "10.77.0.4"), (1, "10.78.0.4"), (2, "10.78.0.4")), [f"{NEW}/link2"]),
        (((0, "10.77.0.4"), (1, "10.78.0.99")), [f"{NEW}/link1"]),
        (((0, "10.77.0.4"), (1, "127.0.0.1")), [f"{NEW}/link1"]),
        ((), [NEW, f"{NEW}/link0", f"{NEW}/link1"]),
    ],
)
def test_preflight_requires_a_local_address_on_each_link_of_the_cluster(
    links: tuple[tuple[int, str], ...], subjects: list[str]
) -> None:
    findings = preflight.preflight_findings(JoinScenario().world.facts(PREFLIGHT), joiners=[Candidate(NEW, links)])
    assert [(finding.code, finding.subject) for finding in findings] == [
        ("PFL-E-0011", subject) for subject in subjects
    ]


def test_preflight_refuses_a_link_address_that_a_member_already_uses() -> None:
    scenario = JoinScenario()
    scenario.world[NEW].nodeid = 2
    codes = [finding for finding in scenario.finding_keys() if finding[0] == "PFL-E-0011"]
    assert codes == [("PFL-E-0011", f"{NEW}/link0"), ("PFL-E-0011", f"{NEW}/link1")]


def test_preflight_warns_when_the_joining_node_lacks_a_bridge_that_all_members_have() -> None:
    scenario = JoinScenario()
    _, text, _ = scenario.world.answer(NEW, "interfaces")
    scenario.world[NEW].overrides["interfaces"] = (0, str(text).replace("vmbr0", "vmbr7"), "")
    assert scenario.finding_keys() == [("PFL-W-0015", NEW)]


# -- what a join replaces ---------------------------------------------------------------------------------------------


STORAGE_CFG = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\nzfspool: data\n\tpool tank/data\n"
"""The storage.cfg of the members and of the joining node."""


@pytest.mark.parametrize(
    ("old", "new", "lost"),
    [
        ("iso,vztmpl", "vztmpl,iso", []),
        ("pool tank/data", "nodes pve09\n\tpool tank/data\n\tshared 0", []),
        ("zfspool: data", "zfspool: fast", ["storage data (zfspool)"]),
        (
            "zfspool: data\n\tpool",
            "dir: data\n\tpath",
            ["storage data (zfspool): the cluster defines this storage with type dir"],
        ),
        ("tank/data", "rpool/data", ["storage data (zfspool): the cluster's definition differs in pool"]),
        ("iso,vztmpl", "iso\n\tdisable", ["storage local (dir): the cluster's definition differs in content, disable"]),
        (
            "tank/data",
            "tank/data\n\tnodes pve01,pve02",
            ["storage data (zfspool): the cluster restricts this storage to pve01, pve02"],
        ),
    ],
)
def test_preflight_warns_of_a_storage_that_the_cluster_lacks_or_defines_differently(
    old: str, new: str, lost: list[str]
) -> None:
    scenario = JoinScenario()
    override_source("replication-storages", STORAGE_CFG)(scenario)
    for member in ("pve01", "pve02", "pve03"):
        override_source("replication-storages", STORAGE_CFG.replace(old, new), on=member)(scenario)
    findings = [finding for finding in scenario.report().findings if finding.code == "PFL-W-0013"]
    assert [finding.subject for finding in findings] == [NEW] * bool(lost)
    assert [line for finding in findings for line in finding.evidence] == lost


# -- votes ------------------------------------------------------------------------------------------------------------


def test_preflight_warns_of_temporary_quorum_loss_only_for_the_second_node() -> None:
    assert JoinScenario(World(1), newcomers=(NEW, "pve10")).finding_keys() == [("PFL-W-0022", NEW)]


def test_preflight_refuses_a_joining_node_whose_votes_would_break_quorum() -> None:
    scenario = JoinScenario(World(2))
    findings = preflight.preflight_findings(scenario.world.facts(PREFLIGHT), joiners=[scenario.candidate(NEW, votes=3)])
    assert [(finding.code, finding.subject) for finding in findings] == [("PFL-E-0023", NEW)]


# -- no cluster yet ---------------------------------------------------------------------------------------------------


def test_preflight_without_a_cluster_allows_guests_only_on_the_founding_node() -> None:
    scenario = JoinScenario(World(0), newcomers=(NEW, "pve10"))
    scenario.world.vm(100, NEW, status="running")
    assert scenario.finding_keys() == [("PFL-I-0034", NEW)]
    assert scenario.report().founder == NEW
    assert scenario.finding_keys("pve10", NEW) == [("PFL-E-0009", NEW), ("PFL-I-0034", "pve10")]


def test_join_prechecks_fail_when_no_cluster_exists() -> None:
    scenario = JoinScenario(World(0))
    findings = preflight.preflight_findings(scenario.world.facts(PREFLIGHT), joiners=[scenario.candidate(NEW)])
    assert [finding.code for finding in findings] == ["PFL-E-0001"]


def test_create_prechecks_fail_when_the_cluster_already_exists() -> None:
    scenario = JoinScenario()
    findings = preflight.create_findings(scenario.world.facts(PREFLIGHT), founder=scenario.candidate(NEW))
    assert [finding.code for finding in findings] == ["PFL-E-0003"]


def test_create_prechecks_fail_when_unreadable_nodes_may_already_form_the_cluster() -> None:
    """Neither member can be read, so it is unknown whether a cluster exists."""
    scenario = JoinScenario(World(2), newcomers=(NEW, "pve10"))
    scenario.world.kill("pve01")
    scenario.world["pve02"].pmxcfs = "hung"
    scenario.world["pve02"].overrides["conf-local"] = (124, "", "")

    assert scenario.finding_keys(NEW) == [
        ("PFL-E-0037", "pve01"),
        ("PFL-E-0037", "pve02"),
        ("OUT-W-0002", "pve02"),
    ]
    assert scenario.report(NEW).exit_code is ExitCode.CRITICAL
    findings = preflight.create_findings(scenario.world.facts(PREFLIGHT), founder=scenario.candidate(NEW))
    assert [(finding.code, finding.subject, finding.acceptable) for finding in findings] == [
        ("PFL-E-0037", "pve01", True),
        ("PFL-E-0037", "pve02", True),
    ]


def test_preflight_reports_an_unreachable_joining_node_only_once() -> None:
    scenario = JoinScenario(World(0), newcomers=(NEW, "pve10"))
    scenario.world.kill("pve10")
    assert scenario.finding_keys() == [("PFL-E-0004", "pve10")]


# -- standing ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (lambda _: None, Standing.ALONE),
        (another_cluster, Standing.FOREIGN),
        (removed, Standing.REMOVED),
        (broke_off, Standing.HALF_JOINED),
        (away, Standing.AWAY),
        (lambda scenario: scenario.world.kill(NEW), Standing.UNREAD),
        (set_node_attribute("pmxcfs", "stopped"), Standing.UNREAD),
    ],
)
def test_node_standing_classifies_foreign_removed_half_joined_and_offline_nodes(
    fault: Fault, expected: Standing
) -> None:
    scenario = JoinScenario()
    fault(scenario)
    facts = scenario.world.facts(PREFLIGHT)
    assert node_standing(facts, NEW) is expected
    assert node_standing(facts, "pve01") is Standing.MEMBER


def test_restrict_to_nodelist_excludes_a_node_that_has_not_joined_yet() -> None:
    assert [node.name for node in restrict_to_nodelist(JoinScenario().world.facts()).nodes] == [
        "pve01",
        "pve02",
        "pve03",
    ]


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (override_source("authkey", "", 1, "sha256sum: Input/output error", on="pve02"), ("PFL-E-0004", "pve02")),
        (override_source("authkey", "garbage\n", on="pve02"), ("PFL-E-0004", "pve02")),
        (override_source("authkey", "", 1, "sha256sum: No such file or directory", on="pve02"), ("CFG-E-0008", "lab")),
    ],
    ids=["failed", "unparsable", "missing"],
)
def test_preflight_distinguishes_a_members_unread_authkey_from_a_missing_one(
    fault: Fault, expected: tuple[str, str]
) -> None:
    scenario = JoinScenario()
    fault(scenario)
    assert scenario.finding_keys() == [expected]
