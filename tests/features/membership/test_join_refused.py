"""Test the conditions that block a join. The plan reports them, and the run checks them again before the join."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_change
from pvefleet.core.errors import Refused
from pvefleet.core.inventory import NodeEntry
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.membership.connectivity import select_participants, supplement_from_facts
from pvefleet.features.membership.join import JoinCluster, Transport
from pvefleet.transport.environment import Environment
from tests.support.fleets import fleet_of
from tests.support.in_memory.process import Killed, StageNode
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.interrupted_runs import resume_open_run
from tests.support.join_stage import make_join_stage
from tests.support.joining import (
    RUN,
    add_guest_to_pve03,
    join_procedure,
    kill_if,
    nodes_that_ran_pvecm_add,
    plan_join,
    start_join,
    start_manual_join,
    step_phases,
)
from tests.support.network import Network
from tests.support.plans import facts_for


def override_source(source: str, text: str, exit_: int = 0, *, on: str = "pve03") -> Callable[[Stage], None]:
    return lambda stage: stage.world[on].overrides.update({source: (exit_, text, "")})


def leave_guest_config_in_cluster(stage: Stage) -> None:
    listing = '{"version": 2, "ids": {"105": {"node": "pve03", "type": "lxc", "version": 1}}}'
    for name in ("pve01", "pve02"):
        stage.world[name].overrides["vmlist"] = (0, listing, "")


def remove_link_address(stage: Stage) -> None:
    _, text, _ = stage.world.answer("pve03", "interfaces")
    stage.world["pve03"].overrides["interfaces"] = (0, str(text).replace("10.78.0.3", "10.78.0.99"), "")


def install_foreign_config(stage: Stage) -> None:
    """Give pve03 the corosync configuration of a cluster with a different name."""
    _, text, _ = World(5, name="other").answer("pve01", "conf-local")
    stage.world["pve03"].overrides |= dict.fromkeys(("conf-local", "conf-cluster"), (0, text, ""))


def break_quorum(stage: Stage) -> None:
    stage.world.kill("pve02")


FAULTS: dict[str, Callable[[Stage], None]] = {
    "PFL-E-0004:pve03": lambda stage: stage.world.kill("pve03"),
    "PFL-W-0005:pve03": override_source("free", "1048576\n"),
    "PFL-E-0008:pve03": override_source("authkey", "b" * 64 + "  /etc/corosync/authkey\n"),
    "PFL-E-0009:pve03": add_guest_to_pve03,
    "PFL-E-0010:pve03": override_source("names", "pve03 127.0.1.1\n"),
    "PFL-E-0011:pve03/link1": remove_link_address,
    "PFL-W-0012:pve03": leave_guest_config_in_cluster,
    "PFL-E-0016:pve03": lambda stage: setattr(stage.world["pve03"], "version", "8.4.1"),
    "PFL-W-0018:pve03": lambda stage: setattr(stage.world["pve03"], "clock", 4.0),
    "PFL-E-0019:lab": break_quorum,
    "PFL-E-0020:lab": override_source(
        "cmap", "totem.config_version (u64) = 2\ntotem.cluster_name (str) = lab\n", on="pve02"
    ),
    "PFL-E-0024:lab": override_source("cluster-files", "node pve01\nlocked\n", on="pve01"),
    "CFG-E-0008:lab": override_source("authkey", "b" * 64 + "  /etc/corosync/authkey\n", on="pve02"),
    "NOD-E-0011:pve03": lambda stage: setattr(stage.world["pve03"], "hostname", "pve08"),
    "CFG-E-0004:pve03": install_foreign_config,
}


def attempt_refused_join(stage: Stage, network: Network | None = None) -> list[str]:
    """Run the join with ``--yes``, expect a refusal, and return the refusals that are finding codes."""
    process = stage.process("one")
    plan = plan_join(process, "pve03", network=network)

    def open_nodes(entries: Sequence[NodeEntry]) -> tuple[StageNode, ...]:
        return tuple(StageNode(process, entry.name) for entry in entries)

    fleet = fleet_of(stage.world, "pve03")
    environment = Environment({"PVEFLEET_STATE": str(process.runs_directory)}, False)
    fleet = replace(fleet, environment=environment, nodes=open_nodes(fleet.entries), _open=open_nodes)
    with pytest.raises(Refused, match="refused, no changes were made"):
        run_change(fleet, plan.procedure, ChangeOptions(yes=True, as_json=True))
    return [refusal for refusal in plan.report.refusals if " " not in refusal]


def is_unchanged(stage: Stage) -> bool:
    """Return whether no command ran on any node, and no lease, journal, backup or lock was left."""
    return not (stage.commands_run or list(stage.root.glob("nodes/*/pvefleet/*")) or list(stage.root.glob("locks/*")))


@pytest.mark.parametrize("finding", FAULTS)
def test_join_is_refused_with_one_finding_for_each_failed_precondition(tmp_path: Path, finding: str) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03")
    FAULTS[finding](stage)

    assert attempt_refused_join(stage) == [finding]
    assert is_unchanged(stage)


@pytest.mark.parametrize(
    "finding", [finding for finding in FAULTS if finding[:3] == "PFL" and finding != "PFL-E-0019:lab"]
)
def test_join_plan_reports_failed_preconditions_of_a_node_that_is_still_in_the_nodelist(
    tmp_path: Path, finding: str
) -> None:
    """The node is still in the nodelist, after an interrupted join or a reinstallation under its old name."""
    stage = stage_with_stale_nodelist_entry(tmp_path / "stage")
    (add_local_guest if FAULTS[finding] is add_guest_to_pve03 else FAULTS[finding])(stage)

    assert [refusal for refusal in plan_join(stage.process("one"), "pve03").report.refusals if " " not in refusal] == [
        finding
    ]


def add_local_guest(stage: Stage) -> None:
    listing = '{"version": 2, "ids": {"100": {"node": "pve03", "type": "qemu", "version": 1}}}'
    stage.world["pve03"].overrides["vmlist"] = (0, listing, "")


def stage_with_stale_nodelist_entry(directory: Path) -> Stage:
    stage = make_join_stage(directory, 2, "pve03", pve03="request")
    start_manual_join(stage, "pve03")
    stage.advance_time(20.0)
    stage.commands_run.clear()
    return stage


@pytest.mark.slow
def test_reinstalled_node_rejoins_in_one_run_when_its_clock_skew_is_accepted(tmp_path: Path) -> None:
    stage = stage_with_stale_nodelist_entry(tmp_path / "stage")
    stage.world["pve03"].clock = 4.0

    report = start_join(stage.process("one"), "pve03", accepts=(Accept("PFL-W-0018", "pve03", "NTP is on its way"),))

    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.commands_run if line.startswith("pvecm")] == ["delnode", "add"]


def skew_clocks(stage: Stage) -> None:
    """Set the clock of each joining node close enough to the members' clocks, but too far from the other's."""
    stage.world["pve03"].clock, stage.world["pve04"].clock = 0.8, -0.8


def duplicate_link_address(stage: Stage) -> None:
    """Give pve04 the link 1 address of pve03."""
    _, text, _ = stage.world.answer("pve04", "interfaces")
    stage.world["pve04"].overrides["interfaces"] = (0, str(text).replace("10.78.0.4", "10.78.0.3"), "")


def test_join_plan_is_refused_for_clock_skew_between_two_joining_nodes(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", "pve04")
    skew_clocks(stage)

    plan = plan_join(stage.process("one"), "pve03", "pve04")

    assert plan.report.refusals == ("PFL-W-0018:pve04",)


def test_join_plan_is_refused_for_two_joining_nodes_with_the_same_address(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", "pve04")
    duplicate_link_address(stage)
    process = stage.process("one")
    first, second = join_procedure(stage, "pve03", "pve04").joiners
    procedure = replace(
        join_procedure(stage, "pve03"), joiners=(first, replace(second, links=((0, "10.77.0.4"), first.links[1])))
    )

    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

    assert plan.report.refusals == ("PFL-E-0011:pve04/link1",)


def test_join_is_refused_when_root_on_the_joining_node_has_no_ssh_key(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03")
    stage.world["pve03"].overrides["ssh-keys"] = (0, "host ssh-ed25519 AAAAhost3 root@pve03\n", "")

    assert plan_join(stage.process("one"), "pve03").report.refusals == ("root on pve03 has no SSH key",)


def test_join_is_refused_when_the_votes_of_the_joining_node_would_break_quorum(tmp_path: Path) -> None:
    process = make_join_stage(tmp_path / "stage", 2, "pve03").process("one")
    procedure = join_procedure(process.stage, "pve03")  # type: ignore[arg-type]
    procedure = replace(procedure, joiners=tuple(replace(joiner, votes=3) for joiner in procedure.joiners))

    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())

    assert plan.report.refusals == ("PFL-E-0023:pve03",)


def link_fault(fault: str) -> Callable[[Network], None]:
    """Return a function that adds the link 0 paths between pve03 and the members to the ``Network`` set *fault*."""
    pairs = {direction for name in ("pve01", "pve02") for direction in (("pve03", name, 0), (name, "pve03", 0))}
    return lambda network: getattr(network, fault).update(pairs)


def add_latency(network: Network) -> None:
    network.latency.update({("pve03", name, 0): 7.0 for name in ("pve01", "pve02")})
    network.latency.update({(name, "pve03", 0): 7.0 for name in ("pve01", "pve02")})


def delay_probe(network: Network) -> None:
    link_fault("lost")(network)
    network.late["pve03"] = 7.0


NETWORK_FAULTS: dict[str, Callable[[Network], object]] = {
    "PFL-E-0025:pve03": lambda network: network.closed.add(("pve03", 22)),
    "PFL-E-0026:pve03/link0": link_fault("lost"),
    "PFL-W-0028:pve03/link0": link_fault("small_mtu"),
    "PFL-W-0029:pve03/link0": add_latency,
    "PFL-W-0041:pve03/link0": link_fault("lossy"),
    "PFL-W-0033:pve03": lambda network: network.gone.add("pve03"),
    "PFL-W-0035:pve03/link0": delay_probe,
}


@pytest.mark.parametrize("finding", NETWORK_FAULTS)
def test_join_is_refused_with_one_finding_for_each_network_fault(tmp_path: Path, finding: str) -> None:
    stage, network = make_join_stage(tmp_path / "stage", 2, "pve03"), Network()
    NETWORK_FAULTS[finding](network)

    assert attempt_refused_join(stage, network) == [finding]
    assert is_unchanged(stage)


@pytest.mark.parametrize(
    ("closed", "through", "transport", "expected_member"),
    [
        ("pve01", "pve01", Transport.SSH, "pve01"),
        ("pve01", "pve01", Transport.API, ""),
        ("pve01", "", Transport.API, "pve02"),
        ("pve03", "", Transport.API, "pve01"),
    ],
)
def test_api_join_uses_a_member_whose_api_port_the_joining_node_can_reach(
    tmp_path: Path, closed: str, through: str, transport: Transport, expected_member: str
) -> None:
    process, network = make_join_stage(tmp_path / "stage", 2, "pve03").process("one"), Network(closed={(closed, 8006)})
    procedure = replace(join_procedure(process.stage, "pve03"), through=through, transport=transport)  # type: ignore[arg-type]
    facts = facts_for(procedure, process.run_context())
    pairs = supplement_from_facts(facts, network.probe_all_pairs(select_participants(facts, procedure.joiners)))

    plan = planning.plan(replace(procedure, pairs=pairs), facts, ())

    assert (plan.premise.through if plan.premise else "") == expected_member
    refusal = "pve03 cannot reach the API of pve01 on TCP port 8006; use --transport ssh instead"
    assert plan.report.refusals == (() if expected_member else (refusal,))


@pytest.mark.slow
@pytest.mark.parametrize("failure", ["request", "outdated"])
def test_retry_of_an_interrupted_join_is_refused_while_corosync_traffic_is_blocked(
    tmp_path: Path, failure: str
) -> None:
    stage, blocked = make_join_stage(tmp_path / "stage", 2, "pve03", pve03=failure), Network()
    link_fault("lost")(blocked)
    with pytest.raises(Killed):
        start_join(
            stage.process("one", on_kill_point=lambda _kill_point: kill_if(nodes_that_ran_pvecm_add(stage))), "pve03"
        )
    stage.advance_time(20.0)
    resume_open_run(stage.process("two"), JoinCluster, runs.clean, sweep="cleaned")

    refusals = [
        plan_join(stage.process("three"), "pve03", network=network).report.refusals for network in (blocked, Network())
    ]

    assert refusals == [("PFL-E-0026:pve03/link0",), ()]


@pytest.mark.parametrize("finding", ["PFL-E-0009:pve03", "PFL-E-0010:pve03"])
def test_join_step_is_refused_when_a_precondition_fails_after_planning(tmp_path: Path, finding: str) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03")
    process = stage.process("one")
    plan = plan_join(process, "pve03")

    def inject_fault_after_start(_kill_point: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            FAULTS[finding](stage)

    process.on_kill_point = inject_fault_after_start
    report = runs.start(plan, process.run_context(), RUN)

    assert step_phases(report)["join/pve03"] == "refused"
    assert nodes_that_ran_pvecm_add(stage) == []


def test_join_to_a_single_node_cluster_is_refused_while_its_watchdog_is_armed(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 1, "pve02")
    stage.world["pve01"].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")

    assert plan_join(stage.process("one"), "pve02").report.refusals == ("JOI-W-0002:pve01",)


@pytest.mark.slow
def test_second_join_is_refused_while_an_unfinished_join_locks_the_cluster(tmp_path: Path) -> None:
    stage = make_join_stage(tmp_path / "stage", 2, "pve03", "pve04")
    with pytest.raises(Killed):
        start_join(stage.process("one", kill_at=30), "pve03")

    with pytest.raises(Refused, match=f"another change has locked the cluster: run {RUN}"):
        runs.start(
            plan_join(stage.process("two"), "pve04"), stage.process("three").run_context(), "20261121-040000-0002"
        )

    assert "pve04" not in nodes_that_ran_pvecm_add(stage)
