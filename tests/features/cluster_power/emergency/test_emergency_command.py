"""Test the command that starts an emergency shutdown.

The nodes answer the poll from a cluster model, and run the shutdown job on simulated hosts.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from math import inf
from pathlib import Path

import pytest

from pvefleet.cli.change import ChangeOptions, run_context_for
from pvefleet.cli.fleet import Fleet
from pvefleet.cli.run_lookup import run_details
from pvefleet.core.errors import ExitCode, Refused, Unreachable, UnreachableReason, UsageError
from pvefleet.core.node import CommandResult
from pvefleet.engine import journal_copies
from pvefleet.engine.codec import encode
from pvefleet.engine.journal import FORMAT, Header
from pvefleet.engine.reports.runs import PlanReport, RunReport, RunState
from pvefleet.features.cluster_power.cluster_command import release_overridden_lock
from pvefleet.features.cluster_power.emergency import command, hand_over_command
from pvefleet.features.cluster_power.emergency.bundle import bundle_for
from pvefleet.features.cluster_power.emergency.command import emergency_request
from pvefleet.features.cluster_power.emergency.order import EXCHANGE, RECEIVE, STATE_DIRECTORY
from pvefleet.features.cluster_power.emergency.receive_program import receive
from pvefleet.features.cluster_power.emergency.record import NodeRecord
from pvefleet.transport.environment import Environment
from tests.support.drain_stage import make_drain_world
from tests.support.emergency_nodes import AUTHKEY_DIGEST, FakeGuest, Site
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World, WorldConnection
from tests.support.plans import facts_for
from tests.support.site_stage import make_site_stage as staged_site
from tests.support.staged_fleet import fleet_for_stage
from tests.support.waiting import HANG_TIMEOUT_SECONDS

CONFIRMED = ChangeOptions(confirm="lab")


@dataclass
class Cluster:
    """A cluster model together with the simulated hosts that run the shutdown job.

    The jobs run to completion at the first exchange of records, so the caller's threads cannot change the result.

    Attributes:
        hanging: the nodes that accept no connection and report no error either.
        gone: the nodes that have sent their final records.
    """

    world: World
    site: Site
    hanging: set[str] = field(default_factory=set)
    gone: set[str] = field(default_factory=set)
    ended: threading.Event = field(default_factory=threading.Event)
    lock: threading.Lock = field(default_factory=threading.Lock)

    @property
    def fleet(self) -> Fleet:
        environment = Environment({"PVEFLEET_STATE": str(self.site.root / "workstation")}, False)
        nodes = tuple(ClusterNode(self, name) for name in self.world.listed)
        return replace(fleet_of(self.world), environment=environment, nodes=nodes)

    def shut_down(self, options: ChangeOptions = CONFIRMED, *, auto_start: bool = False) -> PlanReport | RunReport:
        fleet = self.fleet
        return emergency_request(fleet, emergency=True, deadline="120", auto_start=auto_start).run(fleet, options)

    def still_on(self) -> list[str]:
        return [name for name, host in self.site.nodes.items() if host.is_on]


@dataclass
class ClusterNode:
    cluster: Cluster
    name: str
    via: str = ""

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        cluster, host = self.cluster, self.cluster.site.nodes[self.name]
        if self.name in cluster.hanging:
            cluster.ended.wait(HANG_TIMEOUT_SECONDS)
        if self.name in cluster.gone or cluster.world[self.name].unreachable:
            raise Unreachable(self.name, f"{self.name}: no answer", reason=UnreachableReason.TIMEOUT, tried=())
        with cluster.lock:
            if argv == RECEIVE:
                return CommandResult(0, json.dumps(receive(host, json.loads(stdin))).encode(), b"")
            if EXCHANGE in argv:
                cluster.site.run_jobs()
                cluster.gone.add(self.name)
                return CommandResult(0, host.read(f"{STATE_DIRECTORY}/records").encode(), b"")
            if argv == ("true",):
                return CommandResult(0, b"", b"")
            return WorldConnection(cluster.world, self.name).run(argv, timeout=timeout, stdin=stdin)

    def close(self) -> None:
        pass


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(hand_over_command, "EXCHANGE_INTERVAL", 0.01)
    for name in ("MAX_WAIT_SECONDS", "GRACE_SECONDS"):
        monkeypatch.setattr(hand_over_command, name, 2 * HANG_TIMEOUT_SECONDS)
    cluster = Cluster(make_drain_world(), Site(tmp_path))
    cluster.world.key = AUTHKEY_DIGEST
    for name in cluster.world.nodes:
        boot_id = str(cluster.world.answer(name, "machine")[1]).splitlines()[1]
        cluster.site.add(name).write("/proc/sys/kernel/random/boot_id", boot_id)
    yield cluster
    cluster.ended.set()


def kill(cluster: Cluster, name: str) -> None:
    cluster.world.kill(name)
    cluster.site.nodes[name].off_at = 0


STATES: dict[str, Callable[[World], object]] = {
    "a backup": lambda world: world.task("pve02", "vzdump", 101),
    "a lock": lambda world: world.vm(105, "pve02", "lock: backup\n", status="running"),
    "a dead node": lambda world: world.kill("pve03"),
    "no quorum": lambda world: (world.kill("pve01"), world.kill("pve03")),
    "a hung pmxcfs": lambda world: setattr(world["pve02"], "pmxcfs", "hung"),
    "no corosync": lambda world: [setattr(node, "corosync", "stopped") for node in world.nodes.values()],
    "an HA error": lambda world: world.add("vm:105", "pve02", state="error"),
    "slow sources": lambda world: world["pve02"].delays.update({"guest-processes": 99, "quorum": 99, "ha-files": 99}),
    "another run": lambda world: world["pve01"].overrides.update({"held-run": (0, "lease other\t1\tops@desk\n", "")}),
}


@pytest.mark.parametrize("state", STATES)
def test_emergency_shutdown_plan_is_not_refused_in_any_degraded_cluster_state(cluster: Cluster, state: str) -> None:
    STATES[state](cluster.world)

    # No node has the agent that --auto-start needs.
    plan = cluster.shut_down(ChangeOptions(plan=True), auto_start=True)

    assert isinstance(plan, PlanReport)
    assert (plan.refusals, plan.exit_code) == ((), ExitCode.OK)
    assert plan.steps
    assert plan.impact
    assert not any(host.commands for host in cluster.site.nodes.values())


@pytest.mark.parametrize("problem", ["host name", "cluster name", "confirmation", "no confirmation"])
def test_emergency_shutdown_changes_nothing_on_a_wrong_identity_or_confirmation(cluster: Cluster, problem: str) -> None:
    fleet = cluster.fleet
    options = ChangeOptions(yes=True, confirm={"confirmation": "prod", "no confirmation": ""}.get(problem, "lab"))
    if problem == "host name":
        cluster.world["pve02"].hostname = "mail"
    elif problem == "cluster name":
        cluster.world.name = "prod"

    with pytest.raises(Refused):
        emergency_request(fleet, emergency=True, deadline="120", auto_start=False).run(fleet, options)
    assert not any(host.commands for host in cluster.site.nodes.values())


@pytest.mark.parametrize(("emergency", "deadline"), [(True, ""), (True, "9"), (True, "5m"), (False, "300")])
def test_emergency_shutdown_rejects_a_missing_invalid_or_misplaced_deadline(
    cluster: Cluster, emergency: bool, deadline: str
) -> None:
    with pytest.raises(UsageError, match="--deadline"):
        emergency_request(cluster.fleet, emergency=emergency, deadline=deadline, auto_start=False)


def test_emergency_report_and_journal_list_forced_guests_and_skipped_nodes(cluster: Cluster) -> None:
    """The dead node never answers, so this also shows that the hand-over does not wait for it."""
    kill(cluster, "pve03")
    cluster.hanging.add("pve03")
    cluster.site.nodes["pve01"].tasks = [("vzdump", 4000)]
    cluster.site.nodes["pve02"].guests.update({100: FakeGuest(inf), 103: FakeGuest(config={"lock": "backup"})})

    report = cluster.shut_down()

    assert isinstance(report, RunReport)
    assert (report.state, report.exit_code, cluster.still_on()) == (RunState.DONE, ExitCode.OK, [])
    assert report.notes == (
        "pve01: aborted a backup",
        "pve02: forced off: VM 100",
        "pve02: unlocked: VM 103 (backup)",
        "pve03: left out, because it did not respond or failed the identity check",
    )
    cluster.ended.set()
    context = run_context_for(cluster.fleet)
    (stored,) = journal_copies.read_runs(context).runs
    assert set(report.notes) <= set(run_details(context, stored).notes)


def test_time_at_the_confirmation_prompt_does_not_count_against_the_emergency_deadline(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "confirm_plan", lambda *_args, **_options: "lab")
    cluster.site.nodes["pve02"].guests[100] = FakeGuest(10)
    fleet = cluster.fleet
    request = emergency_request(fleet, emergency=True, deadline="120", auto_start=False)

    report = replace(request, end=request.end - 120).run(fleet, ChangeOptions())

    assert isinstance(report, RunReport)
    assert (report.state, report.notes) == (RunState.DONE, ())


@pytest.mark.slow
def test_node_missing_from_the_inventory_gets_the_emergency_job_from_its_peers(cluster: Cluster) -> None:
    cluster.world.listed.remove("pve03")
    cluster.site.nodes["pve03"].guests[200] = FakeGuest(inf)

    report = cluster.shut_down()

    assert isinstance(report, RunReport)
    assert (report.state, cluster.still_on()) == (RunState.DONE, [])
    assert report.notes == ("pve03: forced off: VM 200",)


@pytest.mark.slow
def test_emergency_shutdown_reports_a_node_that_refuses_the_job_and_powers_off_the_rest(cluster: Cluster) -> None:
    cluster.site.nodes["pve03"].write("/proc/sys/kernel/random/boot_id", "rebooted")

    report = cluster.shut_down()

    assert isinstance(report, RunReport)
    assert (report.state, cluster.still_on()) == (RunState.PARTLY, ["pve03"])
    assert [(step.id, step.why) for step in report.steps if step.phase == "stuck"] == [
        ("off/pve03", "the node has rebooted since the shutdown began")
    ]


@pytest.mark.slow
def test_second_emergency_command_reports_the_shutdown_that_is_in_progress(cluster: Cluster) -> None:
    fleet = cluster.fleet
    first = emergency_request(fleet, emergency=True, deadline="600", auto_start=False).procedure
    premise = first.premise(facts_for(first, cluster.world))
    stored = {"options": json.dumps(encode(first)), "premise": json.dumps(encode(premise))}
    header = Header(
        format=FORMAT,
        id=first.run,
        procedure=first.name,
        cluster="lab",
        nodes=first.nodes,
        owner="ups@desk",
        started="",
        **stored,
    )
    for name, host in cluster.site.nodes.items():
        receive(host, json.loads(bundle_for(name, replace(first.order(premise), header=header.line), 600)))
    cluster.site.nodes["pve01"].guests[110] = FakeGuest(inf)
    cluster.site.run_jobs(until=1)

    report = cluster.shut_down()

    assert isinstance(report, RunReport)
    assert (report.id, report.state) == (first.run, RunState.DONE)
    assert "already in progress" in report.notes[0]
    assert cluster.site.now <= 121


def test_lease_overridden_by_an_emergency_shutdown_is_released_unless_its_run_was_resumed(tmp_path: Path) -> None:
    stage = staged_site(tmp_path / "stage")
    leases = {"pve01": "other\t4\tops@desk\n", "pve02": "third\t3\tops@desk\n", "pve03": "other\t3\tops@desk\n"}
    for name, lease in leases.items():
        (stage.root / "nodes" / name / "pvefleet").mkdir(parents=True)
        (stage.root / "nodes" / name / "pvefleet" / "lease").write_text(lease)

    record = NodeRecord("run", "pve01", "boot", overridden_run="other", overridden_epoch="3")
    release_overridden_lock(fleet_for_stage(stage, tmp_path / "workstation"), [record])

    assert sorted(path.parents[1].name for path in stage.root.glob("nodes/*/pvefleet/lease")) == ["pve01", "pve02"]


def test_emergency_plan_shows_the_time_limit_of_each_startup_order_and_guest(cluster: Cluster) -> None:
    cluster.world.vm(120, "pve01", "startup: order=1,down=20\n", status="running")

    impact = cluster.shut_down(ChangeOptions(plan=True)).impact

    assert "later startup orders begin to shut down at the latest: order 1 after about 86 s" in impact
    assert "forced off sooner, counted from the shutdown request (down=): VM 120 after 20 s" in impact
