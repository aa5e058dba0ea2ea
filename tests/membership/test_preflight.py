"""What speaks against a node joining: one finding for each precondition that does not hold, none where all do."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from pvefleet.cluster.node_standing import node_standing, restrict_to_nodelist
from pvefleet.cluster.preflight_report import Candidate, Pairs, PreflightReport, Standing, SuiteOutcome, SuiteTest
from pvefleet.core.errors import ExitCode
from pvefleet.core.finding import Severity
from pvefleet.core.node import CommandResult
from pvefleet.facts.ha import HA
from pvefleet.facts.preflight import PREFLIGHT
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.membership import preflight
from pvefleet.membership.connectivity_participants import select_participants, supplement_from_facts
from pvefleet.membership.preflight_report import preflight_report
from pvefleet.wizards import cluster_plan
from tests.support.device import Device
from tests.support.network import Network
from tests.support.world import World

NEW = "pve09"


@dataclass
class Site:
    """Three members, and a node that is to join them; what lies between them."""

    world: World = field(default_factory=lambda: World(3))
    network: Network = field(default_factory=Network)
    newcomers: tuple[str, ...] = (NEW,)

    def __post_init__(self) -> None:
        for name in self.newcomers:
            self.world.newcomer(name)

    def candidate(self, name: str, *, votes: int = 1) -> Candidate:
        links = tuple((link, f"10.{77 + link}.0.{self.world[name].nodeid}") for link in range(self.world.links))
        return Candidate(name, links, votes)

    def report(self, *names: str) -> PreflightReport:
        facts = self.world.facts(PREFLIGHT, HA)
        chosen = [self.candidate(name) for name in names or self.newcomers]
        return preflight_report(
            facts, chosen, supplement_from_facts(facts, self.network.look(select_participants(facts, chosen)))
        )

    def found(self, *names: str) -> list[tuple[str, str]]:
        return [(one.code, one.subject) for one in self.report(*names).findings if one.code != KEYS]


KEYS = "PFL-I-0032"
"""No two nodes of these worlds know each other's keys."""

Spoil = Callable[[Site], object]


def says(source: str, text: str, exit_: int = 0, err: str = "", *, on: str = NEW) -> Spoil:
    return lambda site: site.world[on].overrides.update({source: (exit_, text, err)})


def is_(attribute: str, value: object, *, on: str = NEW) -> Spoil:
    return lambda site: setattr(site.world[on], attribute, value)


def in_conf(site: Site, text: str) -> None:
    for source in ("conf-local", "conf-cluster"):
        site.world[NEW].overrides[source] = (0, text, "")


def another_cluster(site: Site) -> None:
    in_conf(site, str(World(5, name="other").answer("pve01", "conf-local")[1]).replace("version: 3", "version: 9"))


def removed(site: Site) -> None:
    in_conf(site, str(site.world.answer("pve01", "conf-local")[1]).replace("config_version: 3", "config_version: 2"))


def broke_off(site: Site) -> None:
    site.world.alone.clear()
    site.world[NEW].overrides["authkey"] = (1, "", "sha256sum: /etc/corosync/authkey: No such file or directory")


def away(site: Site) -> None:
    site.world.alone.clear()
    site.world[NEW].corosync = "stopped"


def two_gone(site: Site) -> None:
    site.world.kill("pve02")
    site.world.kill("pve03")


def earlier_guest(site: Site) -> None:
    listing = f'{{"version": 2, "ids": {{"105": {{"node": "{NEW}", "type": "lxc", "version": 1}}}}}}'
    for name in ("pve01", "pve02", "pve03"):
        site.world[name].overrides["vmlist"] = (0, listing, "")


def of_new(ways: str, link: int = 0) -> Spoil:
    """Everything on a link between the newcomer and the others belongs to this set of the network's."""

    def spoil(site: Site) -> None:
        for other in ("pve01", "pve02", "pve03"):
            getattr(site.network, ways).update({(NEW, other, link), (other, NEW, link)})

    return spoil


def slow(site: Site) -> None:
    for other in ("pve01", "pve02", "pve03"):
        site.network.latency.update({(NEW, other, 0): 7.0, (other, NEW, 0): 7.0})


def late(site: Site) -> None:
    of_new("lost")(site)
    site.network.late[NEW] = 7.0


CASES: tuple[tuple[str, str, Spoil], ...] = (
    ("NOD-E-0011", NEW, is_("hostname", "pve08")),
    ("CFG-E-0004", NEW, another_cluster),
    ("PFL-E-0004", NEW, lambda site: site.world.kill(NEW)),
    ("PFL-E-0004", NEW, says("interfaces", "", 1, "boom")),
    ("PFL-E-0004", NEW, is_("pmxcfs", "stopped")),
    ("PFL-W-0005", NEW, says("free", "1048576\n")),
    ("PFL-E-0006", NEW, broke_off),
    ("PFL-E-0007", NEW, away),
    ("PFL-E-0008", NEW, removed),
    ("PFL-E-0008", NEW, says("authkey", "b" * 64 + "  /etc/corosync/authkey\n")),
    ("PFL-E-0009", NEW, lambda site: site.world[NEW].vms.update({100: "stopped"})),
    ("PFL-E-0010", NEW, says("names", f"{NEW} 127.0.1.1\n")),
    ("PFL-E-0010", NEW, says("names", f"{NEW}\n")),
    ("PFL-E-0010", NEW, says("names", f"{NEW} 192.0.2.77\n")),
    ("PFL-W-0012", NEW, earlier_guest),
    ("PFL-W-0013", NEW, says("cluster-files", f"node {NEW}\nfile jobs.cfg\n")),
    ("PFL-W-0014", f"{NEW}/local-zfs", says("replication-storages", "dir: local\n\tpath /var/lib/vz\n")),
    ("PFL-E-0016", NEW, is_("version", "8.4.1")),
    ("PFL-W-0017", NEW, is_("version", "9.1.2")),
    ("PFL-W-0018", NEW, is_("clock", 4.0)),
    ("CLK-W-0002", NEW, says("ntp", "no\n")),
    ("PFL-E-0019", "lab", two_gone),
    ("PFL-E-0020", "lab", is_("corosync", "stopped", on="pve02")),
    ("PFL-E-0021", "lab", lambda site: setattr(site.world, "device", Device())),
    ("PFL-E-0024", "lab", says("cluster-files", "node pve01\nlocked\n", on="pve01")),
    ("CFG-E-0008", "lab", says("authkey", "b" * 64 + "  /etc/corosync/authkey\n", on="pve02")),
    ("PFL-E-0025", NEW, lambda site: site.network.closed.add((NEW, 22))),
    ("PFL-E-0026", f"{NEW}/link0", of_new("lost")),
    ("PFL-W-0027", NEW, lambda site: site.network.closed.add((NEW, 8006))),
    ("PFL-W-0028", f"{NEW}/link0", of_new("narrow")),
    ("PFL-W-0029", f"{NEW}/link0", slow),
    ("PFL-W-0030", f"{NEW}/link0", of_new("mute")),
    ("PFL-W-0031", NEW, lambda site: site.network.names.update({("pve01", NEW): ["192.0.2.77"]})),
    ("PFL-W-0035", f"{NEW}/link0", late),
    ("PFL-W-0033", NEW, lambda site: site.network.broken.update({NEW: CommandResult(127, b"", b"no python3")})),
    ("PFL-W-0038", NEW, says("corosync-version", "Corosync Cluster Engine, version '3.1.7'\n")),
    ("PFL-W-0039", "pve02/link1", lambda site: site.world.cut.add(("pve02", 1))),
    ("PFL-W-0041", f"{NEW}/link0", of_new("lossy")),
    ("NOD-W-0014", "pve02", says("host-key", "own ssh-rsa AAAAnew\nknown ssh-rsa AAAAold\n", on="pve02")),
    ("PFL-W-0040", NEW, says("guest-tasks", "UPID:pve09:0000A1B2:0009FD5B:6B01211B:aptupdate::root@pam:\n")),
)
ELSEWHERE = frozenset(
    {"PFL-E-0001", "PFL-I-0002", "PFL-E-0003", "PFL-E-0011", "PFL-W-0015", "PFL-W-0022"}
    | {"PFL-E-0023", KEYS, "PFL-I-0034", "PFL-E-0036", "PFL-E-0037"}
)
"""Codes that have a test of their own below."""


def test_nothing_speaks_against_an_empty_node() -> None:
    report = Site().report()
    assert [one.code for one in report.findings] == [KEYS]
    assert report.exit_code is ExitCode.OK
    assert [(row.name, row.standing, row.comes) for row in report.nodes] == [
        ("pve01", Standing.MEMBER, False),
        ("pve02", Standing.MEMBER, False),
        ("pve03", Standing.MEMBER, False),
        (NEW, Standing.ALONE, True),
    ]


@pytest.mark.parametrize(("code", "subject", "spoil"), CASES)
def test_each_precondition_that_does_not_hold_is_one_finding(code: str, subject: str, spoil: Spoil) -> None:
    site = Site()
    spoil(site)
    assert site.found() == [(code, subject)]


def test_every_finding_has_its_case() -> None:
    codes = {entry.code for entry in CATALOGUE if entry.code.startswith("PFL-")}
    assert codes == {code for code, _, _ in CASES if code.startswith("PFL-")} | ELSEWHERE


def test_where_nobody_comes_the_members_are_looked_at_among_themselves() -> None:
    site = Site(newcomers=())
    site.network.closed.add(("pve02", 22))
    facts = site.world.facts(PREFLIGHT)
    report = preflight_report(
        facts, [], supplement_from_facts(facts, site.network.look(select_participants(facts, [])))
    )
    assert [(one.code, one.subject) for one in report.findings if one.code != KEYS] == [("PFL-E-0025", "pve02")]


def test_a_node_without_a_storage_cfg_has_the_storage_local_and_loses_none() -> None:
    site = Site()
    says("replication-storages", "", 44)(site)
    assert site.found() == [("PFL-W-0014", f"{NEW}/local-zfs")]


def test_a_failure_of_the_acceptance_suite_is_a_finding() -> None:
    site = Site()
    facts, chosen = site.world.facts(PREFLIGHT), [site.candidate(NEW)]
    tests = [
        SuiteTest(NEW, "it has no guests", SuiteOutcome.FAILED, "100.conf"),
        SuiteTest(NEW, "its clock is ours", SuiteOutcome.PASSED, ""),
        SuiteTest("", "all have one release", SuiteOutcome.FAILED, "8, 9"),
    ]
    report = preflight_report(facts, chosen, Pairs(()), tests)
    assert [(one.code, one.subject) for one in report.findings] == [("PFL-E-0036", NEW), ("PFL-E-0036", "@lab")]


def test_the_worst_finding_decides_the_exit_code() -> None:
    site = Site()
    slow(site)
    assert site.report().exit_code is ExitCode.WARNING
    site.world[NEW].vms[100] = "running"
    report = site.report()
    assert report.exit_code is ExitCode.CRITICAL
    assert report.findings[0].severity is Severity.CRITICAL


def test_a_member_is_noted_and_judged_no_further() -> None:
    assert Site().found("pve02") == [("PFL-I-0002", "pve02")]


# -- links ------------------------------------------------------------------------------------------------------------


def test_a_node_that_is_still_listed_is_judged_as_if_it_were_not_which_the_join_sees_to() -> None:
    site = Site()
    broke_off(site)

    found = site.report(NEW).findings

    assert [one.code for one in found if one.code != KEYS] == ["PFL-E-0006"], "its vote is not missing: it goes"
    assert not cluster_plan.blocking_findings(found)


def armed(site: Site, name: str) -> None:
    site.world[name].overrides["ha-watchdog"] = (0, "armed\n", "")


@pytest.mark.parametrize(("newcomers", "told"), [((NEW, "pve10"), True), ((NEW,), False)], ids=["two", "one"])
def test_the_watchdog_that_the_first_join_will_ask_about_is_told_before_the_cluster_is_made(
    newcomers: tuple[str, ...], told: bool
) -> None:
    site = Site(World(0), newcomers=newcomers)
    armed(site, NEW)

    assert (("JOI-W-0002", NEW) in site.found()) is told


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
def test_a_newcomer_has_an_address_of_its_own_on_each_link_of_the_cluster(
    links: tuple[tuple[int, str], ...], subjects: list[str]
) -> None:
    found = preflight.preflight_findings(Site().world.facts(PREFLIGHT), joiners=[Candidate(NEW, links)])
    assert [(one.code, one.subject) for one in found] == [("PFL-E-0011", subject) for subject in subjects]


def test_an_address_that_a_member_uses_is_refused() -> None:
    site = Site()
    site.world[NEW].nodeid = 2
    codes = [one for one in site.found() if one[0] == "PFL-E-0011"]
    assert codes == [("PFL-E-0011", f"{NEW}/link0"), ("PFL-E-0011", f"{NEW}/link1")]


def test_a_bridge_that_every_member_has_is_missed() -> None:
    site = Site()
    _, text, _ = site.world.answer(NEW, "interfaces")
    site.world[NEW].overrides["interfaces"] = (0, str(text).replace("vmbr0", "vmbr7"), "")
    assert site.found() == [("PFL-W-0015", NEW)]


# -- what a join replaces ---------------------------------------------------------------------------------------------


OWN = "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl\n\nzfspool: data\n\tpool tank/data\n"
"""The storage.cfg that the members and the newcomer have."""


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
def test_a_storage_that_the_cluster_has_not_or_defines_otherwise_is_lost(old: str, new: str, lost: list[str]) -> None:
    site = Site()
    says("replication-storages", OWN)(site)
    for member in ("pve01", "pve02", "pve03"):
        says("replication-storages", OWN.replace(old, new), on=member)(site)
    found = [one for one in site.report().findings if one.code == "PFL-W-0013"]
    assert [one.subject for one in found] == [NEW] * bool(lost)
    assert [line for one in found for line in one.evidence] == lost


# -- votes ------------------------------------------------------------------------------------------------------------


def test_the_second_node_of_a_cluster_is_a_risk_that_can_be_taken_later_ones_are_none() -> None:
    assert Site(World(1), newcomers=(NEW, "pve10")).found() == [("PFL-W-0022", NEW)]


def test_a_newcomer_with_too_many_votes_would_cost_the_cluster_its_quorum() -> None:
    site = Site(World(2))
    found = preflight.preflight_findings(site.world.facts(PREFLIGHT), joiners=[site.candidate(NEW, votes=3)])
    assert [(one.code, one.subject) for one in found] == [("PFL-E-0023", NEW)]


# -- no cluster yet ---------------------------------------------------------------------------------------------------


def test_where_there_is_no_cluster_the_first_node_would_begin_it_and_may_have_guests() -> None:
    site = Site(World(0), newcomers=(NEW, "pve10"))
    site.world[NEW].vms[100] = "running"
    assert site.found() == [("PFL-I-0034", NEW)]
    assert site.report().founder == NEW
    assert site.found("pve10", NEW) == [("PFL-E-0009", NEW), ("PFL-I-0034", "pve10")]


def test_a_join_needs_a_cluster() -> None:
    site = Site(World(0))
    found = preflight.preflight_findings(site.world.facts(PREFLIGHT), joiners=[site.candidate(NEW)])
    assert [one.code for one in found] == ["PFL-E-0001"]


def test_a_cluster_is_begun_once() -> None:
    site = Site()
    found = preflight.create_findings(site.world.facts(PREFLIGHT), founder=site.candidate(NEW))
    assert [one.code for one in found] == ["PFL-E-0003"]


def test_no_cluster_is_begun_beside_nodes_that_may_be_in_one() -> None:
    """Both members are silent: so nobody says that there is a cluster, and nobody that there is none."""
    site = Site(World(2), newcomers=(NEW, "pve10"))
    site.world.kill("pve01")
    site.world["pve02"].pmxcfs = "hung"
    site.world["pve02"].overrides["conf-local"] = (124, "", "")

    assert site.found(NEW) == [("PFL-E-0037", "pve01"), ("PFL-E-0037", "pve02"), *[("OUT-W-0002", "pve02")] * 2]
    assert site.report(NEW).exit_code is ExitCode.CRITICAL
    found = preflight.create_findings(site.world.facts(PREFLIGHT), founder=site.candidate(NEW))
    assert [(one.code, one.subject, one.acceptable) for one in found] == [
        ("PFL-E-0037", "pve01", True),
        ("PFL-E-0037", "pve02", True),
    ]


def test_a_silent_node_that_is_to_join_is_named_once() -> None:
    site = Site(World(0), newcomers=(NEW, "pve10"))
    site.world.kill("pve10")
    assert site.found() == [("PFL-E-0004", "pve10")]


# -- standing ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("spoil", "stands"),
    [
        (lambda _: None, Standing.ALONE),
        (another_cluster, Standing.FOREIGN),
        (removed, Standing.REMOVED),
        (broke_off, Standing.HALF_JOINED),
        (away, Standing.AWAY),
        (lambda site: site.world.kill(NEW), Standing.UNREAD),
        (is_("pmxcfs", "stopped"), Standing.UNREAD),
    ],
)
def test_how_a_node_stands_to_the_cluster_that_lists_it(spoil: Spoil, stands: Standing) -> None:
    site = Site()
    spoil(site)
    facts = site.world.facts(PREFLIGHT)
    assert node_standing(facts, NEW) is stands
    assert node_standing(facts, "pve01") is Standing.MEMBER


def test_a_node_that_is_still_to_join_is_no_part_of_the_cluster() -> None:
    assert [node.name for node in restrict_to_nodelist(Site().world.facts()).nodes] == ["pve01", "pve02", "pve03"]
