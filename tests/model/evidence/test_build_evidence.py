"""Tests how facts and probes become evidence: probe targets, vantage points, signs of life and the watchdog."""

from __future__ import annotations

from dataclasses import replace

import pytest

from parsers.lrm_status import LrmStatus
from pvefleet.core.bmc import BmcMachine, Power, PowerReading
from pvefleet.core.errors import TimedOut, UnreachableReason
from pvefleet.core.evidence import WORKSTATION, Evidence, ProbeMethod, ProbeResult, ProbeSign
from pvefleet.core.evidence_level import Level
from pvefleet.core.inventory import Endpoint, NodeEntry, SshDestination
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.memberships import EVIDENCE, Formation
from pvefleet.model.evidence.build_evidence import build_evidence, probe_targets
from pvefleet.model.evidence.checks import evaluate_evidence, signs_of_life
from pvefleet.model.evidence.probe_types import Observations, ProbeRound, Suspect
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

ENTRY = NodeEntry("pve02", "pve02", "lab", Endpoint("192.0.2.2", 22), links=((0, "10.77.0.2"), (1, "10.78.0.2")))


def world() -> World:
    """Return three nodes, of which pve02 has an HA guest and has been dead for five minutes."""
    cluster = World(3)
    cluster.add("vm:100", "pve02")
    cluster.die("pve02", seconds=300)
    return cluster


def facts_of(cluster: World, *, unchanged: float = 300.0) -> ClusterFacts:
    """Return the facts of a cluster whose membership has not changed for *unchanged* seconds."""
    facts = cluster.facts(HA, EVIDENCE)
    nodes = []
    for node in facts.nodes:
        members = (
            frozenset(member.nodeid for member in node.quorum.value.members) if node.quorum.is_read else frozenset()
        )
        nodes.append(node.with_value(EVIDENCE, Seen("journal", (Formation(NOW - unchanged, members),))))
    return replace(facts, nodes=tuple(nodes))


def unanswered_probes(suspect: Suspect, *names: str) -> dict[str, ProbeRound]:
    """Return unanswered probes of all addresses of a node, from the workstation and from the peers *names*."""
    probed = {}
    for name in (WORKSTATION, *names):
        addresses = suspect.from_here if name == WORKSTATION else suspect.from_peers
        probed[name] = ProbeRound(
            tuple(
                ProbeResult(name, method, target, ProbeSign.SILENT, "no answer")
                for address in addresses
                for method, target in address.paths
            )
        )
    return probed


def gather_evidence(
    cluster: World, *, entry: NodeEntry = ENTRY, without: str = "", power: tuple[PowerReading, ...] = ()
) -> Evidence:
    facts = facts_of(cluster)
    peers = [node.name for node in facts.responding_nodes if node.name not in (entry.name, without)]
    return build_evidence(
        entry,
        facts,
        Observations(unanswered_probes(probe_targets(entry, facts), *peers), power=power),
        other_nodes=peers,
    )


def level(evidence: Evidence) -> Level:
    return evaluate_evidence(evidence, Level.E4).level


class TestProbeTargets:
    def test_the_workstation_must_probe_ssh_addresses_and_also_tries_corosync_links(self) -> None:
        addresses = probe_targets(
            replace(ENTRY, alternatives=(Endpoint("192.0.2.22", 22),)), facts_of(world())
        ).from_here
        assert [(str(address.endpoint), address.needed) for address in addresses] == [
            ("192.0.2.2:22", True),
            ("192.0.2.22:22", True),
            ("10.77.0.2:22", False),
            ("10.78.0.2:22", False),
        ]

    def test_peers_probe_the_link_addresses_from_corosync_conf(self) -> None:
        addresses = probe_targets(replace(ENTRY, links=()), facts_of(world())).from_peers
        assert [str(address.endpoint) for address in addresses] == ["10.77.0.2:22", "10.78.0.2:22", "192.0.2.2:22"]

    def test_peers_probe_port_22_of_a_node_that_is_behind_a_port_forwarder(self) -> None:
        entry = replace(ENTRY, endpoint=Endpoint("127.0.0.2", 2222))
        suspect = probe_targets(entry, facts_of(world()))
        assert [str(address.endpoint) for address in suspect.from_here] == ["127.0.0.2:2222"]
        assert [str(address.endpoint) for address in suspect.from_peers] == ["10.77.0.2:22", "10.78.0.2:22"]

    def test_the_workstation_has_no_probe_targets_for_a_node_behind_a_gateway(self) -> None:
        assert probe_targets(replace(ENTRY, gateway="bastion"), facts_of(world())).from_here == ()


class TestVantagePoints:
    def test_a_dead_node_is_reported_as_unresponsive_from_every_vantage_point(self) -> None:
        evidence = gather_evidence(world())
        assert [vantage.name for vantage in evidence.vantages] == [WORKSTATION, "pve01", "pve03"]
        assert (
            evaluate_evidence(evidence, Level.E4).rungs[0].why
            == "no response to any probe from workstation and pve01 and pve03"
        )

    def test_a_peer_that_ran_no_probes_does_not_count_as_a_vantage_point(self) -> None:
        first_level = evaluate_evidence(gather_evidence(world(), without="pve03"), Level.E4).rungs[0]
        assert first_level.why == "no response to any probe from workstation and pve01"

    def test_the_workstation_and_the_only_surviving_peer_reach_level_e1_together(self) -> None:
        cluster = world()
        cluster.die("pve03")
        assert level(gather_evidence(cluster)) is Level.E1

    def test_a_peer_with_unresponsive_corosync_does_not_count_as_a_vantage_point(self) -> None:
        cluster = world()
        cluster["pve01"].corosync = "frozen"
        cluster["pve03"].corosync = "frozen"
        assert level(gather_evidence(cluster)) is Level.E0

    def test_an_isolated_peer_does_not_count_as_a_vantage_point(self) -> None:
        cluster = world()
        cluster["pve03"].partition = 1
        deaf = {vantage.name: vantage.deaf for vantage in gather_evidence(cluster).vantages}
        assert deaf["pve03"] == "has no corosync link to any other node, so its probes do not count"

    def test_the_last_surviving_node_counts_as_a_vantage_point_without_any_link(self) -> None:
        cluster = world()
        cluster.die("pve03")
        assert all(vantage.deaf == "" for vantage in gather_evidence(cluster).vantages)

    def test_a_workstation_that_reaches_no_node_directly_is_not_a_valid_vantage_point(self) -> None:
        facts = facts_of(world())
        detour = tuple(replace(node, via="10.77.0.1:22 via pve03") for node in facts.nodes)
        probed = unanswered_probes(probe_targets(ENTRY, facts), "pve01", "pve03")
        evidence = build_evidence(ENTRY, replace(facts, nodes=detour), Observations(probed))
        assert {vantage.name: bool(vantage.deaf) for vantage in evidence.vantages} == {
            WORKSTATION: True,
            "pve01": False,
            "pve03": False,
        }

    def test_a_node_that_corosync_does_not_list_stays_at_evidence_level_e0(self) -> None:
        unlisted = replace(ENTRY, name="old", pve_name="old", links=())
        assert level(gather_evidence(world(), entry=unlisted)) is Level.E0


class TestGateway:
    ENTRY = replace(ENTRY, gateway="bastion")

    @pytest.mark.parametrize(
        ("reason", "via", "sign", "deaf"),
        [
            (UnreachableReason.TIMEOUT, "192.0.2.1:22 via bastion", ProbeSign.SILENT, False),
            (UnreachableReason.NO_ROUTE, "192.0.2.1:22 via bastion", ProbeSign.SILENT, False),
            (UnreachableReason.GATEWAY, "10.77.0.1:22 via pve03", ProbeSign.UNKNOWN, True),
            (UnreachableReason.REFUSED, "192.0.2.1:22 via bastion", ProbeSign.ALIVE, False),
        ],
    )
    def test_a_failed_connection_through_a_gateway_counts_as_a_probe_from_the_gateway(
        self, reason: UnreachableReason, via: str, sign: ProbeSign, deaf: bool
    ) -> None:
        cluster = world()
        cluster["pve02"].unreachable = reason
        facts = facts_of(cluster)
        nodes = tuple(replace(node, via=via) for node in facts.nodes)
        probed = unanswered_probes(probe_targets(self.ENTRY, facts), "pve01", "pve03")
        evidence = build_evidence(self.ENTRY, replace(facts, nodes=nodes), Observations(probed))
        assert [probe.sign for probe in evidence.probes if probe.vantage == "bastion"] == [sign]
        assert (evidence.vantages[0].name, bool(evidence.vantages[0].deaf)) == ("bastion", deaf)


class TestSignsOfLife:
    def test_a_node_that_runs_commands_shows_a_sign_of_life(self) -> None:
        cluster = World(3)
        assert any("ran commands" in sign for sign in signs_of_life(gather_evidence(cluster)))

    @pytest.mark.parametrize(
        ("reason", "alive"),
        [
            (UnreachableReason.HOST_KEY_CHANGED, True),
            (UnreachableReason.HOST_KEY_UNKNOWN, True),
            (UnreachableReason.AUTH_REJECTED, True),
            (UnreachableReason.AUTH_TIMEOUT, True),
            (UnreachableReason.NO_SESSION, True),
            (UnreachableReason.REFUSED, True),
            (UnreachableReason.NO_BANNER, True),
            (UnreachableReason.CLOSED, True),
            (UnreachableReason.TIMEOUT, False),
            (UnreachableReason.NO_ROUTE, False),
            (UnreachableReason.NAME, False),
            (UnreachableReason.KEY_FILE, False),
        ],
    )
    def test_a_failed_ssh_login_is_a_sign_of_life_only_if_the_node_responded(
        self, reason: UnreachableReason, alive: bool
    ) -> None:
        cluster = world()
        cluster["pve02"].unreachable = reason
        assert bool(signs_of_life(gather_evidence(cluster))) is alive

    @pytest.mark.parametrize("reason", [UnreachableReason.NO_BANNER, UnreachableReason.CLOSED])
    def test_a_connection_that_only_a_port_forwarder_accepts_is_not_a_sign_of_life(
        self, reason: UnreachableReason
    ) -> None:
        cluster = world()
        cluster["pve02"].unreachable = reason
        entry = replace(ENTRY, endpoint=Endpoint("127.0.0.2", 2222))
        assert signs_of_life(gather_evidence(cluster, entry=entry)) == ()

    def test_a_command_timeout_after_a_successful_login_is_a_sign_of_life(self) -> None:
        facts = facts_of(world())
        timeout = TimedOut("pve02", "pve02 did not answer in time", seconds=9)
        nodes = tuple(replace(node, error=timeout) if node.name == "pve02" else node for node in facts.nodes)
        evidence = build_evidence(ENTRY, replace(facts, nodes=nodes), Observations({}))
        assert signs_of_life(evidence) == ("workstation: login: the SSH login succeeded: pve02 did not answer in time",)

    def test_corosync_membership_over_the_remaining_link_is_a_sign_of_life(self) -> None:
        cluster = world()
        cluster["pve02"].corosync = "running"
        cluster.cut.add(("pve02", 0))
        signs = signs_of_life(gather_evidence(cluster))
        assert "pve01: membership: corosync member" in signs
        assert "pve03: link 1: connected" in signs
        assert not any("link 0" in sign for sign in signs)

    @pytest.mark.parametrize(("online", "alive"), [(1, True), (0, False)])
    def test_a_node_that_pmxcfs_on_a_peer_lists_as_online_shows_a_sign_of_life(self, online: int, alive: bool) -> None:
        cluster = world()
        members = (
            '{"nodename": "pve03", "version": 3, "cluster": {"name": "lab", "version": 3, "nodes": 1, "quorate": 1}, '
            f'"nodelist": {{"pve02": {{"id": 2, "online": {online}}}}}}}'
        )
        cluster["pve03"].overrides["members"] = (0, members, "")
        assert (signs_of_life(gather_evidence(cluster)) == ("pve03: pmxcfs: online",)) is alive

    @pytest.mark.parametrize(("later", "alive"), [(0, False), (-5, True), (5, True)])
    def test_an_lrm_timestamp_that_changes_between_two_reads_is_a_sign_of_life(self, later: int, alive: bool) -> None:
        """The order of the two reads does not matter."""
        facts = facts_of(world())
        files = facts.nodes[0][HA] and facts.nodes[0][HA].files.value
        assert files
        first = dict(files.lrms)["pve02"].value
        assert first
        second: Seen[LrmStatus] = Seen("lrm_status", replace(first, timestamp=first.timestamp + later))
        probed = unanswered_probes(probe_targets(ENTRY, facts), "pve01", "pve03")
        probed["pve01"] = replace(probed["pve01"], lrm_status=second)
        signs = signs_of_life(build_evidence(ENTRY, facts, Observations(probed)))
        assert signs == (("pve01: LRM: status timestamp advanced by 5 s",) if alive else ())

    def test_a_sign_of_life_from_an_earlier_probe_round_still_counts(self) -> None:
        """The sign counts even if the peer that saw it is no longer available."""
        facts = facts_of(world())
        before = ProbeResult("pve04", ProbeMethod.PING, "10.77.0.2", ProbeSign.ALIVE, "replies")
        evidence = build_evidence(
            ENTRY, facts, Observations(unanswered_probes(probe_targets(ENTRY, facts), "pve01", "pve03"), (before,))
        )
        assert evaluate_evidence(evidence, Level.E2).alive


class TestWatchdog:
    def test_an_armed_node_reaches_level_e2_after_five_minutes_without_quorum(self) -> None:
        evidence = gather_evidence(world())
        assert (level(evidence), evidence.fencing[0].seconds_without_quorum) == (Level.E2, 300.0)

    def test_an_old_lrm_status_does_not_give_level_e2_after_a_recent_membership_change(self) -> None:
        facts = facts_of(world(), unchanged=30.0)
        probed = unanswered_probes(probe_targets(ENTRY, facts), "pve01", "pve03")
        assert level(build_evidence(ENTRY, facts, Observations(probed))) is Level.E1

    def test_a_recent_lrm_status_update_prevents_evidence_level_e2(self) -> None:
        cluster = world()
        cluster.ha.lrm_ages["pve02"] = 20
        assert level(gather_evidence(cluster)) is Level.E1

    def test_a_node_with_an_idle_lrm_gives_no_watchdog_evidence(self) -> None:
        cluster = world()
        cluster.ha.lrm_statuses["pve02"]["state"] = "wait_for_agent_lock"
        assert level(gather_evidence(cluster)) is Level.E1

    def test_disarmed_ha_gives_no_watchdog_evidence(self) -> None:
        cluster = world()
        cluster.ha.manager["disarm"] = {"mode": "freeze", "state": "disarmed"}
        assert level(gather_evidence(cluster)) is Level.E1

    def test_there_is_no_watchdog_evidence_if_the_unresponsive_nodes_could_be_quorate(self) -> None:
        """Two of three nodes are unresponsive. Together they could have quorum, and then no watchdog would fire."""
        cluster = world()
        cluster.die("pve03", seconds=300)
        evidence = gather_evidence(cluster)
        assert (level(evidence), evidence.fencing[0].seconds_without_quorum) == (Level.E1, 0)

    def test_lowered_expected_votes_do_not_hide_that_the_unresponsive_nodes_may_be_quorate(self) -> None:
        cluster = world()
        cluster.die("pve03", seconds=300)
        cluster.expected = 1
        assert gather_evidence(cluster).fencing[0].seconds_without_quorum == 0

    @pytest.mark.parametrize(
        ("flag", "since"),
        [("WaitForAll", 300), ("2Node", 0), ("AutoTieBreaker", 0), ("LastManStanding", 0), ("AllowDownscale", 0)],
    )
    def test_quorum_flags_that_allow_a_quorate_minority_prevent_watchdog_evidence(self, flag: str, since: int) -> None:
        cluster = world()
        exit_, text, stderr = cluster.answer("pve03", "quorum")
        assert isinstance(text, str)
        cluster["pve03"].overrides["quorum"] = (
            exit_,
            text.replace("Flags:            ", f"Flags:            {flag} "),
            stderr,
        )
        assert gather_evidence(cluster).fencing[0].seconds_without_quorum == since

    @pytest.mark.parametrize("option", ["two_node: 1", "auto_tie_breaker: 1", "last_man_standing: 1"])
    def test_corosync_conf_options_that_allow_a_quorate_minority_prevent_watchdog_evidence(self, option: str) -> None:
        cluster = world()
        for name in ("pve01", "pve03"):
            for source in ("conf-local", "conf-cluster"):
                exit_, text, stderr = cluster.answer(name, source)
                assert isinstance(text, str)
                cluster[name].overrides[source] = (
                    exit_,
                    text.replace("quorum {\n", f"quorum {{\n  {option}\n"),
                    stderr,
                )
        assert gather_evidence(cluster).fencing[0].seconds_without_quorum == 0

    @pytest.mark.parametrize(("votes_here", "since"), [(True, 50.0), (False, 0.0)])
    def test_time_without_quorum_counts_from_when_the_qdevice_voted_for_the_survivor(
        self, votes_here: bool, since: float
    ) -> None:
        """Until then, the QDevice may have voted for the other node, whose watchdog had no reason to fire."""
        cluster = World(2)
        cluster.device = QDeviceModel(voteless=set() if votes_here else {"pve01"})
        cluster.add("vm:100", "pve02")
        cluster.die("pve02", seconds=300)
        facts = facts_of(cluster)
        alone = frozenset({1})
        formed = Seen("journal", (Formation(NOW - 300, alone), Formation(NOW - 50, alone)))
        facts = replace(facts, nodes=tuple(node.with_value(EVIDENCE, formed) for node in facts.nodes))
        probed = unanswered_probes(probe_targets(ENTRY, facts), "pve01")
        assert build_evidence(ENTRY, facts, Observations(probed)).fencing[0].seconds_without_quorum == since


def test_power_off_readings_from_the_bmc_of_another_node_are_not_evidence() -> None:
    readings = tuple(PowerReading(at, Power.OFF, "PowerState Off", BmcMachine("pve03")) for at in (1.0, 9.0))
    evidence = gather_evidence(world(), power=readings)
    assert [reading.power for reading in evidence.power] == [Power.UNKNOWN, Power.UNKNOWN]
    assert level(evidence) is Level.E2


@pytest.mark.parametrize("proxy", ["ProxyCommand", "pve01", None])
def test_the_workstation_is_not_a_vantage_point_behind_an_ssh_proxy(proxy: str | None) -> None:
    cluster = world()
    cluster.die("pve03")
    entry = replace(ENTRY, openssh=SshDestination("pve02"), proxy=proxy)

    assert level(gather_evidence(cluster, entry=replace(entry, proxy=""))) is Level.E1
    assert level(gather_evidence(cluster, entry=entry)) is Level.E0
    assert level(gather_evidence(world(), entry=entry)) is not Level.E0
