"""What keeps a node from joining: told in the plan, and looked at once more before it begins."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.app.change import ChangeOptions, run_change
from pvefleet.cluster.run import RunState
from pvefleet.core.errors import Refused
from pvefleet.core.inventory import NodeEntry
from pvefleet.engine import planning, runs
from pvefleet.engine.acceptance import Accept
from pvefleet.fleet.environment import Environment
from pvefleet.membership.connectivity_participants import select_participants, supplement_from_facts
from pvefleet.membership.join import JoinCluster, Transport
from tests.support.fleets import fleet_of
from tests.support.join_stage import JoinStage, joins, staged
from tests.support.joining import RUN, added, has_a_guest, join, kill_once, phases, planned, start
from tests.support.network import Network
from tests.support.stage import Killed, StageNode
from tests.support.takeover import take_up
from tests.support.world import World


def says(source: str, text: str, exit_: int = 0, *, on: str = "pve03") -> Callable[[JoinStage], None]:
    return lambda stage: stage.world[on].overrides.update({source: (exit_, text, "")})


def had_a_guest(stage: JoinStage) -> None:
    listing = '{"version": 2, "ids": {"105": {"node": "pve03", "type": "lxc", "version": 1}}}'
    for name in ("pve01", "pve02"):
        stage.world[name].overrides["vmlist"] = (0, listing, "")


def lacks_an_address(stage: JoinStage) -> None:
    _, text, _ = stage.world.answer("pve03", "interfaces")
    stage.world["pve03"].overrides["interfaces"] = (0, str(text).replace("10.78.0.3", "10.78.0.99"), "")


def is_anothers(stage: JoinStage) -> None:
    """It has the files of a cluster that goes by another name."""
    _, text, _ = World(5, name="other").answer("pve01", "conf-local")
    stage.world["pve03"].overrides |= dict.fromkeys(("conf-local", "conf-cluster"), (0, text, ""))


def loses_quorum(stage: JoinStage) -> None:
    stage.world.kill("pve02")


BROKEN: dict[str, Callable[[JoinStage], None]] = {
    "PFL-E-0004:pve03": lambda stage: stage.world.kill("pve03"),
    "PFL-W-0005:pve03": says("free", "1048576\n"),
    "PFL-E-0008:pve03": says("authkey", "b" * 64 + "  /etc/corosync/authkey\n"),
    "PFL-E-0009:pve03": has_a_guest,
    "PFL-E-0010:pve03": says("names", "pve03 127.0.1.1\n"),
    "PFL-E-0011:pve03/link1": lacks_an_address,
    "PFL-W-0012:pve03": had_a_guest,
    "PFL-E-0016:pve03": lambda stage: setattr(stage.world["pve03"], "version", "8.4.1"),
    "PFL-W-0018:pve03": lambda stage: setattr(stage.world["pve03"], "clock", 4.0),
    "PFL-E-0019:lab": loses_quorum,
    "PFL-E-0020:lab": says("cmap", "totem.config_version (u64) = 2\ntotem.cluster_name (str) = lab\n", on="pve02"),
    "PFL-E-0024:lab": says("cluster-files", "node pve01\nlocked\n", on="pve01"),
    "CFG-E-0008:lab": says("authkey", "b" * 64 + "  /etc/corosync/authkey\n", on="pve02"),
    "NOD-E-0011:pve03": lambda stage: setattr(stage.world["pve03"], "hostname", "pve08"),
    "CFG-E-0004:pve03": is_anothers,
}


def refuses(stage: JoinStage, network: Network | None = None) -> list[str]:
    """Order the join as an operator does who agrees to everything; what refuses it, without what is told in words."""
    process = stage.process("one")
    plan = planned(process, "pve03", network=network)

    def opened(entries: Sequence[NodeEntry]) -> tuple[StageNode, ...]:
        return tuple(StageNode(process, one.name) for one in entries)

    fleet = fleet_of(stage.world, "pve03")
    surroundings = Environment({"PVEFLEET_STATE": str(process.folder)}, False)
    fleet = replace(fleet, environment=surroundings, nodes=opened(fleet.entries), _open=opened)
    with pytest.raises(Refused, match="refused, no changes were made"):
        run_change(fleet, plan.procedure, ChangeOptions(yes=True, as_json=True))
    return [one for one in plan.report.refusals if " " not in one]


def unchanged(stage: JoinStage) -> bool:
    """Was nothing ordered on any node, and nothing left there: no lease, no journal, no backup?"""
    return not (stage.asked or list(stage.root.glob("nodes/*/pvefleet/*")) or list(stage.root.glob("locks/*")))


@pytest.mark.parametrize("finding", BROKEN)
def test_each_precondition_that_does_not_hold_refuses_it_by_one_finding(tmp_path: Path, finding: str) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03")
    BROKEN[finding](stage)

    assert refuses(stage) == [finding]
    assert unchanged(stage)


@pytest.mark.parametrize("finding", [one for one in BROKEN if one[:3] == "PFL" and one != "PFL-E-0019:lab"])
def test_what_will_stop_the_join_of_a_node_that_is_still_listed_is_told_before_it_begins(
    tmp_path: Path, finding: str
) -> None:
    """A join broke off, or the node was set up anew under its old name: the nodelist still has it."""
    stage = still_listed(tmp_path / "stage")
    (own_guest if BROKEN[finding] is has_a_guest else BROKEN[finding])(stage)

    assert [one for one in planned(stage.process("one"), "pve03").report.refusals if " " not in one] == [finding]


def own_guest(stage: JoinStage) -> None:
    listing = '{"version": 2, "ids": {"100": {"node": "pve03", "type": "qemu", "version": 1}}}'
    stage.world["pve03"].overrides["vmlist"] = (0, listing, "")


def still_listed(folder: Path) -> JoinStage:
    stage = staged(folder, 2, "pve03", pve03="request")
    joins(stage, "pve03", ["pvecm", "add"])
    stage.pass_time(20.0)
    stage.asked.clear()
    return stage


def test_a_node_set_up_anew_joins_in_one_run_where_the_risk_is_accepted(tmp_path: Path) -> None:
    stage = still_listed(tmp_path / "stage")
    stage.world["pve03"].clock = 4.0

    report = start(stage.process("one"), "pve03", accepts=(Accept("PFL-W-0018", "pve03", "NTP is on its way"),))

    assert report.state is RunState.DONE, report.steps
    assert [line.split()[1] for _, line in stage.asked if line.startswith("pvecm")] == ["delnode", "add"]


def clocks_apart(stage: JoinStage) -> None:
    """Each is near enough to the members, and too far from the other."""
    stage.world["pve03"].clock, stage.world["pve04"].clock = 0.8, -0.8


def same_address(stage: JoinStage) -> None:
    """The second one's addresses hold the first one's as well."""
    _, text, _ = stage.world.answer("pve04", "interfaces")
    stage.world["pve04"].overrides["interfaces"] = (0, str(text).replace("10.78.0.4", "10.78.0.3"), "")


def test_what_will_stop_a_later_join_because_of_an_earlier_one_is_told_before_the_first(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", "pve04")
    clocks_apart(stage)

    plan = planned(stage.process("one"), "pve03", "pve04")

    assert plan.report.refusals == ("PFL-W-0018:pve04",)


def test_two_newcomers_with_the_same_address_are_refused_before_the_first_joins(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", "pve04")
    same_address(stage)
    process = stage.process("one")
    first, second = join(stage, "pve03", "pve04").joiners
    procedure = replace(
        join(stage, "pve03"), joiners=(first, replace(second, links=((0, "10.77.0.4"), first.links[1])))
    )

    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())

    assert plan.report.refusals == ("PFL-E-0011:pve04/link1",)


def test_a_root_without_a_key_refuses_it(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03")
    stage.world["pve03"].overrides["ssh-keys"] = (0, "host ssh-ed25519 AAAAhost3 root@pve03\n", "")

    assert planned(stage.process("one"), "pve03").report.refusals == ("root on pve03 has no SSH key",)


def test_votes_that_would_cost_the_cluster_its_quorum_refuse_it(tmp_path: Path) -> None:
    process = staged(tmp_path / "stage", 2, "pve03").process("one")
    procedure = join(process.stage, "pve03")  # type: ignore[arg-type]
    procedure = replace(procedure, joiners=tuple(replace(one, votes=3) for one in procedure.joiners))

    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())

    assert plan.report.refusals == ("PFL-E-0023:pve03",)


def between(ways: str) -> Callable[[Network], None]:
    """Everything on link 0 between the newcomer and the members belongs to this set of the network's."""
    pairs = {way for name in ("pve01", "pve02") for way in (("pve03", name, 0), (name, "pve03", 0))}
    return lambda network: getattr(network, ways).update(pairs)


def is_slow(network: Network) -> None:
    network.latency.update({("pve03", name, 0): 7.0 for name in ("pve01", "pve02")})
    network.latency.update({(name, "pve03", 0): 7.0 for name in ("pve01", "pve02")})


def is_late(network: Network) -> None:
    between("lost")(network)
    network.late["pve03"] = 7.0


BETWEEN: dict[str, Callable[[Network], object]] = {
    "PFL-E-0025:pve03": lambda network: network.closed.add(("pve03", 22)),
    "PFL-E-0026:pve03/link0": between("lost"),
    "PFL-W-0028:pve03/link0": between("narrow"),
    "PFL-W-0029:pve03/link0": is_slow,
    "PFL-W-0041:pve03/link0": between("lossy"),
    "PFL-W-0033:pve03": lambda network: network.gone.add("pve03"),
    "PFL-W-0035:pve03/link0": is_late,
}


@pytest.mark.parametrize("finding", BETWEEN)
def test_so_does_each_thing_that_does_not_get_through_between_the_nodes(tmp_path: Path, finding: str) -> None:
    stage, network = staged(tmp_path / "stage", 2, "pve03"), Network()
    BETWEEN[finding](network)

    assert refuses(stage, network) == [finding]
    assert unchanged(stage)


@pytest.mark.parametrize(
    ("closed", "through", "transport", "asked"),
    [
        ("pve01", "pve01", Transport.SSH, "pve01"),
        ("pve01", "pve01", Transport.API, ""),
        ("pve01", "", Transport.API, "pve02"),
        ("pve03", "", Transport.API, "pve01"),
    ],
)
def test_over_the_api_a_member_is_asked_that_the_newcomer_reaches(
    tmp_path: Path, closed: str, through: str, transport: Transport, asked: str
) -> None:
    process, network = staged(tmp_path / "stage", 2, "pve03").process("one"), Network(closed={(closed, 8006)})
    procedure = replace(join(process.stage, "pve03"), through=through, transport=transport)  # type: ignore[arg-type]
    facts = process.site().observe(procedure.reads)
    pairs = supplement_from_facts(facts, network.look(select_participants(facts, procedure.joiners)))

    plan = planning.plan(replace(procedure, pairs=pairs), facts, ())

    assert (plan.premise.through if plan.premise else "") == asked
    refusal = "pve03 cannot reach the API of pve01 on TCP port 8006; use --transport ssh instead"
    assert plan.report.refusals == (() if asked else (refusal,))


@pytest.mark.slow
@pytest.mark.parametrize("how", ["request", "outdated"])
def test_a_join_that_hangs_because_nothing_gets_through_is_not_tried_again_blindly(tmp_path: Path, how: str) -> None:
    stage, blocked = staged(tmp_path / "stage", 2, "pve03", pve03=how), Network()
    between("lost")(blocked)
    with pytest.raises(Killed):
        start(stage.process("one", at_moment=lambda _moment: kill_once(added(stage))), "pve03")
    stage.pass_time(20.0)
    take_up(stage.process("two"), JoinCluster, runs.clean, sweep="cleaned")

    refusals = [planned(stage.process("three"), "pve03", network=one).report.refusals for one in (blocked, Network())]

    assert refusals == [("PFL-E-0026:pve03/link0",), ()]


@pytest.mark.parametrize("finding", ["PFL-E-0009:pve03", "PFL-E-0010:pve03"])
def test_what_goes_wrong_between_plan_and_join_stops_it_before_it_begins(tmp_path: Path, finding: str) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03")
    process = stage.process("one")
    plan = planned(process, "pve03")

    def once_begun(_moment: int) -> None:
        if list(stage.root.glob("nodes/pve01/pvefleet/runs/*/journal")):
            BROKEN[finding](stage)

    process.at_moment = once_begun
    report = runs.start(plan, process.site(), RUN)

    assert phases(report)["join/pve03"] == "refused"
    assert added(stage) == []


def test_the_only_member_is_not_put_at_risk_while_its_watchdog_is_armed(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 1, "pve02")
    stage.world["pve01"].overrides["ha-watchdog"] = (0, "armed\nSoftware Watchdog\n", "")

    assert planned(stage.process("one"), "pve02").report.refusals == ("JOI-W-0002:pve01",)


def test_a_second_operator_is_refused(tmp_path: Path) -> None:
    stage = staged(tmp_path / "stage", 2, "pve03", "pve04")
    with pytest.raises(Killed):
        start(stage.process("one", kill_at=30), "pve03")

    with pytest.raises(Refused, match=f"another change has locked the cluster: run {RUN}"):
        runs.start(planned(stage.process("two"), "pve04"), stage.process("three").site(), "20261121-040000-0002")

    assert "pve04" not in added(stage)
