"""Test ``node.power on`` and ``cycle`` against a BMC that a local ``ipmitool`` script emulates."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from pvefleet.cli.evidence.power import PowerOutcome, PowerReport
from pvefleet.cli.fleet import Fleet
from pvefleet.core.bmc import Power
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint, PasswordSource
from pvefleet.core.node import CommandResult, Node
from pvefleet.engine import planning, runs
from pvefleet.features.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.features.node_power.command import node_power
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.qdevice import QNETD_HOST, QDeviceModel
from tests.support.in_memory.world import make_storage_world
from tests.support.plans import facts_for
from tests.support.providers import add_server_vm, serve_nas_from_pve02
from tests.support.scenarios.evidence_expected_votes import RUN, make_proof
from tests.support.staged_fleet import fleet_for_stage

_IPMITOOL = """\
#!/bin/sh
here=${0%/*}
for word; do :; done
case $word in
status) echo "Chassis Power is $(cat "$here/power")" ;;
*) echo "$word" >>"$here/orders"; [ -e "$here/deaf" ] || echo "$word" >"$here/power" ;;
esac
"""
UNPLUGGED = "QUO-W-0003:pve02=its cluster network is unplugged"


@dataclass
class JournalingNode:
    """A node that records its system journal in a list."""

    node: Node
    journal: list[str]
    via: str = "stage"

    @property
    def name(self) -> str:
        return self.node.name

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Record a ``logger`` call in the journal, and pass any other command to the wrapped node."""
        if argv[0] != "logger":
            return self.node.run(argv, timeout=timeout, stdin=stdin)
        self.journal.append(f"{self.name}: {argv[-1]}")
        return CommandResult(0, b"", b"")

    def close(self) -> None:
        """Do nothing, because there is no connection to close."""


@dataclass
class ClusterWithBmc:
    """An in-memory cluster in which pve02 has a BMC."""

    stage: Stage
    directory: Path
    journal: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.directory.mkdir()
        (self.directory / "ipmitool").write_text(_IPMITOOL)
        (self.directory / "ipmitool").chmod(0o755)
        (self.directory / "power").write_text("off\n")

    @property
    def bmc_commands(self) -> list[str]:
        """Return the power commands that the BMC has received."""
        return (self.directory / "orders").read_text().split() if (self.directory / "orders").exists() else []

    def fleet(self) -> Fleet:
        fleet = fleet_for_stage(self.stage, self.directory / "state")
        bmc = BmcEntry("ipmitool", Endpoint("127.0.0.1", 623), "fleet", PasswordSource("env", ("SECRET",)))
        entries = tuple(replace(entry, bmc=bmc) if entry.name == "pve02" else entry for entry in fleet.entries)
        variables = {**fleet.environment.variables, "SECRET": "hunter2", "PATH": f"{self.directory}:/usr/bin:/bin"}
        object.__setattr__(fleet.environment, "variables", variables)
        nodes = tuple(JournalingNode(node, self.journal) for node in fleet.nodes)
        return replace(fleet, entries=entries, targets=(entries[1],), nodes=nodes)  # type: ignore[arg-type]

    def run_power(
        self, action: str, *, confirm: str = "", plan: bool = False, accept: Sequence[str] = ()
    ) -> PowerReport:
        return node_power(self.fleet(), action, confirm=confirm, plan=plan, accept=accept)


@pytest.fixture
def cluster(tmp_path: Path) -> ClusterWithBmc:
    """Return a cluster in which pve02 is off and the other two nodes are quorate."""
    stage = Stage(tmp_path / "stage", make_storage_world(3))
    stage.world.kill("pve02")
    return ClusterWithBmc(stage, tmp_path / "bmc")


@pytest.fixture
def after_forced_quorum(tmp_path: Path) -> ClusterWithBmc:
    """Return a cluster whose expected votes were lowered while pve02 and pve03 were off.

    pve03 has since returned, and the expected votes are back to normal.
    """
    stage = Stage(tmp_path / "stage", make_storage_world(3))
    for name in ("pve02", "pve03"):
        stage.world.kill(name)
    stage.proofs = (make_proof("pve02"), make_proof("pve03"))
    process = stage.process("one")
    procedure = SetExpectedVotes(1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled")))
    plan = planning.plan(procedure, facts_for(procedure, process.run_context()), ())
    runs.start(plan, process.run_context(), RUN)
    stage.world["pve03"].unreachable, stage.world["pve03"].corosync = None, "running"
    stage.world.expected = None
    return ClusterWithBmc(stage, tmp_path / "bmc")


def test_power_on_switches_the_node_on_and_logs_it_on_the_other_nodes(cluster: ClusterWithBmc) -> None:
    report = cluster.run_power("on", confirm="pve02")

    assert (report.outcome, report.power, report.exit_code) == (PowerOutcome.ON, Power.ON, ExitCode.OK)
    assert cluster.bmc_commands == ["on"]
    assert [line.partition(" (")[0] for line in cluster.journal] == [
        f"{node}: powering on pve02{suffix}" for suffix in (" through its BMC", ": on") for node in ("pve01", "pve03")
    ]


def test_power_on_sends_no_bmc_command_with_plan_or_a_wrong_confirmation(cluster: ClusterWithBmc) -> None:
    report = cluster.run_power("on", plan=True)
    assert (report.outcome, report.confirmation, report.exit_code) == (PowerOutcome.WOULD_ON, "pve02", ExitCode.OK)
    with pytest.raises(Refused, match="'pve03' does not match the confirmation text 'pve02'"):
        cluster.run_power("on", confirm="pve03")
    assert cluster.bmc_commands == []


def test_power_on_sends_no_bmc_command_to_a_node_that_is_already_on(cluster: ClusterWithBmc) -> None:
    (cluster.directory / "power").write_text("on\n")
    assert cluster.run_power("on").outcome is PowerOutcome.ALREADY_ON
    assert cluster.bmc_commands == []


@pytest.mark.slow
@pytest.mark.parametrize("action", ["on", "cycle"])
def test_power_on_after_forced_quorum_is_refused_until_the_network_is_declared_unplugged(
    after_forced_quorum: ClusterWithBmc, action: str
) -> None:
    assert after_forced_quorum.run_power(action, plan=True).exit_code is ExitCode.REFUSED
    with pytest.raises(Refused, match="quorum was forced without pve02") as refused:
        after_forced_quorum.run_power(action, confirm="pve02")
    fix = "fab node.power pve02 on --accept QUO-W-0003:pve02='its cluster network is unplugged'"
    assert [step.command for step in refused.value.advice[-2:]] == [fix, "fab explain QUO-W-0003"]
    with pytest.raises(Refused, match="quorum was forced without pve02"):
        after_forced_quorum.run_power(action)  # The refusal comes before the confirmation prompt.
    assert after_forced_quorum.bmc_commands == []

    assert after_forced_quorum.run_power(action, confirm="pve02", accept=[UNPLUGGED]).outcome is PowerOutcome.ON

    assert after_forced_quorum.bmc_commands == ["on"]
    assert "accepted QUO-W-0003:pve02: its cluster network is unplugged" in after_forced_quorum.journal[0]


def test_power_on_of_a_removed_node_is_refused_even_with_accept(cluster: ClusterWithBmc) -> None:
    cluster.stage.world.standalone_nodes.add("pve02")
    cluster.stage.world.removed_nodes.append("pve02")
    with pytest.raises(Refused, match="pve02 was removed from the cluster"):
        cluster.run_power("on", confirm="pve02")
    with pytest.raises(UsageError, match="REM-W-0006:pve02 cannot be overridden"):
        cluster.run_power("on", confirm="pve02", accept=["REM-W-0006:pve02=why not"])
    assert cluster.bmc_commands == []


def test_power_on_is_refused_when_quorum_is_forced_during_the_confirmation_prompt(
    cluster: ClusterWithBmc, monkeypatch: pytest.MonkeyPatch
) -> None:
    fleet = cluster.fleet()

    class SlowConfirmation(str):
        """A confirmation text that simulates expected votes being lowered while the operator types it."""

        __slots__ = ()

        def __bool__(self) -> bool:
            cluster.stage.world.expected = 2
            return True

    with pytest.raises(Refused, match="quorum was forced"):
        node_power(fleet, "on", confirm=SlowConfirmation("pve02"), plan=False)
    assert cluster.bmc_commands == []


@pytest.mark.slow
def test_power_cycle_of_a_running_node_needs_the_same_confirmation_as_a_power_off(cluster: ClusterWithBmc) -> None:
    """pve02 is running, and the cluster needs its vote for quorum."""
    cluster.stage.world["pve02"].unreachable, cluster.stage.world["pve02"].corosync = None, "running"
    cluster.stage.world.kill("pve03")
    (cluster.directory / "power").write_text("on\n")

    plan = cluster.run_power("cycle", plan=True)
    assert (plan.outcome, plan.confirmation) == (PowerOutcome.WOULD_CYCLE, "kill pve02 and quorum")
    assert {finding.code for finding in plan.findings} == {"EVD-E-0006", "EVD-E-0007"}
    for typed in ("pve02", "kill pve02"):
        with pytest.raises(Refused, match="does not match the confirmation text 'kill pve02 and quorum'"):
            cluster.run_power("cycle", confirm=typed)
    assert cluster.bmc_commands == []

    assert cluster.run_power("cycle", confirm="kill pve02 and quorum").outcome is PowerOutcome.ON
    assert cluster.bmc_commands == ["off", "on"]


def test_power_cycle_of_a_powered_off_node_needs_the_same_confirmation_as_a_power_on(cluster: ClusterWithBmc) -> None:
    with pytest.raises(Refused, match="'pve03' does not match the confirmation text 'pve02'"):
        cluster.run_power("cycle", confirm="pve03")
    assert cluster.bmc_commands == []


@pytest.mark.slow
def test_power_cycle_sends_no_power_on_when_the_node_does_not_power_off(cluster: ClusterWithBmc) -> None:
    (cluster.directory / "power").write_text("on\n")
    (cluster.directory / "deaf").touch()
    report = cluster.run_power("cycle", confirm="pve02")
    assert (report.outcome, report.exit_code) == (PowerOutcome.STILL_ON, ExitCode.NEEDS_HANDS)
    assert cluster.bmc_commands == ["off"]


@pytest.mark.slow
def test_power_on_reports_a_node_that_stays_off(cluster: ClusterWithBmc) -> None:
    (cluster.directory / "deaf").touch()
    report = cluster.run_power("on", confirm="pve02")
    assert (report.outcome, report.exit_code) == (PowerOutcome.STILL_OFF, ExitCode.NEEDS_HANDS)


def test_power_on_logs_accepted_risks_on_the_workstation_when_no_node_is_reachable(cluster: ClusterWithBmc) -> None:
    for name in ("pve01", "pve03"):
        cluster.stage.world.kill(name)
    (cluster.directory / "logger").write_text('#!/bin/sh\necho "$*" >>"${0%/*}/log"\n')
    (cluster.directory / "logger").chmod(0o755)

    cluster.run_power("on", confirm="pve02", accept=["QUO-W-0003:pve02=the whole site was off"])

    assert "QUO-W-0003:pve02: the whole site was off" in (cluster.directory / "log").read_text()


def test_node_power_rejects_an_unknown_action_and_an_inapplicable_accept(cluster: ClusterWithBmc) -> None:
    with pytest.raises(UsageError, match=r"invalid action 'reset': .* status, on, off, cycle"):
        cluster.run_power("reset")
    with pytest.raises(UsageError, match="only applies to the actions on and cycle"):
        cluster.run_power("off", accept=[UNPLUGGED])
    with pytest.raises(UsageError, match="does not match any finding"):
        cluster.run_power("on", confirm="pve02", accept=[UNPLUGGED])


@pytest.mark.slow
def test_power_off_is_refused_when_the_node_rejoins_during_the_confirmation_prompt(
    cluster: ClusterWithBmc, monkeypatch: pytest.MonkeyPatch
) -> None:
    (cluster.directory / "power").write_text("on\n")

    def answer_late(text: str, *_arguments: object, **_options: object) -> str:
        cluster.stage.world["pve02"].unreachable, cluster.stage.world["pve02"].corosync = None, "running"
        return text

    monkeypatch.setattr("pvefleet.features.node_power.command.require_confirmation_text", answer_late)

    with pytest.raises(Refused, match="pve02 is a quorate member now"):
        cluster.run_power("off")
    assert cluster.bmc_commands == []


@pytest.mark.slow
@pytest.mark.parametrize("action", ["off", "cycle"])
def test_power_off_names_the_guests_of_other_nodes_that_lose_their_disks(tmp_path: Path, action: str) -> None:
    cluster = ClusterWithBmc(Stage(tmp_path / "stage", serve_nas_from_pve02(make_drain_world())), tmp_path / "bmc")
    (cluster.directory / "power").write_text("on\n")

    report = cluster.run_power(action, plan=True)

    assert [finding.affected for finding in report.findings if finding.code == "DRN-W-0011"] == [("110",)]
    assert cluster.run_power("off", confirm="kill pve02").outcome is PowerOutcome.OFF


@pytest.mark.slow
@pytest.mark.parametrize(("owner", "text"), [("pve02", "kill pve02 and quorum"), ("pve01", "kill pve02")])
def test_power_off_counts_the_vote_of_a_qnetd_guest_on_the_node(tmp_path: Path, owner: str, text: str) -> None:
    world = add_server_vm(make_drain_world(2), QNETD_HOST, node=owner)
    world.device = QDeviceModel()
    cluster = ClusterWithBmc(Stage(tmp_path / "stage", world), tmp_path / "bmc")
    (cluster.directory / "power").write_text("on\n")

    assert cluster.run_power("off", plan=True).confirmation == text
