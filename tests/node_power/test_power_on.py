"""``node.power on`` and ``cycle`` as they are typed, with a BMC that is a program on this machine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from pvefleet.core.bmc import Power
from pvefleet.core.errors import ExitCode, Refused, UsageError
from pvefleet.core.inventory import BmcEntry, Endpoint, PasswordSource
from pvefleet.core.node import CommandResult, Node
from pvefleet.corosync.expected_votes.procedure import SetExpectedVotes
from pvefleet.engine import planning, runs
from pvefleet.evidence.power import PowerOutcome, PowerReport
from pvefleet.fleet.fleet import Fleet
from pvefleet.node_power.command import node_power
from tests.support.scenarios.evidence_expected_votes import RUN, proof, votequorum
from tests.support.scenarios.evidence_returning import Cluster
from tests.support.stage import Stage
from tests.support.staged_fleet import fleet_on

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
class Noting:
    """A node whose journal is a list."""

    node: Node
    journal: list[str]
    via: str = "stage"

    @property
    def name(self) -> str:
        return self.node.name

    def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
        """Take a line for the journal; the node answers the rest."""
        if argv[0] != "logger":
            return self.node.run(argv, timeout=timeout, stdin=stdin)
        self.journal.append(f"{self.name}: {argv[-1]}")
        return CommandResult(0, b"", b"")

    def close(self) -> None:
        """Nothing is open."""


@dataclass
class Site:
    """A cluster whose pve02 has a BMC."""

    stage: Stage
    folder: Path
    journal: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.folder.mkdir()
        (self.folder / "ipmitool").write_text(_IPMITOOL)
        (self.folder / "ipmitool").chmod(0o755)
        (self.folder / "power").write_text("off\n")

    @property
    def orders(self) -> list[str]:
        """What the BMC was told to do."""
        return (self.folder / "orders").read_text().split() if (self.folder / "orders").exists() else []

    def fleet(self) -> Fleet:
        fleet = fleet_on(self.stage, self.folder / "state")
        bmc = BmcEntry("ipmitool", Endpoint("127.0.0.1", 623), "fleet", PasswordSource("env", ("SECRET",)))
        entries = tuple(replace(one, bmc=bmc) if one.name == "pve02" else one for one in fleet.entries)
        variables = {**fleet.environment.variables, "SECRET": "hunter2", "PATH": f"{self.folder}:/usr/bin:/bin"}
        object.__setattr__(fleet.environment, "variables", variables)
        nodes = tuple(Noting(node, self.journal) for node in fleet.nodes)
        return replace(fleet, entries=entries, targets=(entries[1],), nodes=nodes)  # type: ignore[arg-type]

    def type(self, action: str, *, confirm: str = "", plan: bool = False, accept: Sequence[str] = ()) -> PowerReport:
        return node_power(self.fleet(), action, confirm=confirm, plan=plan, accept=accept)


@pytest.fixture
def site(tmp_path: Path) -> Site:
    """pve02 was shut down, and its cluster goes on by a majority."""
    stage = Stage(tmp_path / "stage", Cluster(3), votequorum)
    stage.world.kill("pve02")
    return Site(stage, tmp_path / "bmc")


@pytest.fixture
def forced(tmp_path: Path) -> Site:
    """Without pve02 and pve03 the votes were lowered; pve03 is back since, and the votes are as they should be."""
    stage = Stage(tmp_path / "stage", Cluster(3), votequorum)
    for name in ("pve02", "pve03"):
        stage.world.kill(name)
    stage.proofs = (proof("pve02"), proof("pve03"))
    process = stage.process("one")
    procedure = SetExpectedVotes(1, (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled")))
    plan = planning.plan(procedure, process.site().observe(procedure.reads), ())
    runs.start(plan, process.site(), RUN)
    stage.world["pve03"].unreachable, stage.world["pve03"].corosync = None, "running"
    stage.world.expected = None
    return Site(stage, tmp_path / "bmc")


def test_a_node_of_the_cluster_is_switched_on_and_the_others_note_it(site: Site) -> None:
    report = site.type("on", confirm="pve02")

    assert (report.outcome, report.power, report.exit_code) == (PowerOutcome.ON, Power.ON, ExitCode.OK)
    assert site.orders == ["on"]
    assert [line.partition(" (")[0] for line in site.journal] == [
        f"{node}: powering on pve02{said}" for said in (" through its BMC", ": on") for node in ("pve01", "pve03")
    ]


def test_a_plan_says_what_to_type_and_does_nothing(site: Site) -> None:
    report = site.type("on", plan=True)
    assert (report.outcome, report.confirmation, report.exit_code) == (PowerOutcome.WOULD_ON, "pve02", ExitCode.OK)
    with pytest.raises(Refused, match="'pve03' does not match the confirmation text 'pve02'"):
        site.type("on", confirm="pve03")
    assert site.orders == []


def test_what_is_on_already_is_left_alone(site: Site) -> None:
    (site.folder / "power").write_text("on\n")
    assert site.type("on").outcome is PowerOutcome.ALREADY_ON
    assert site.orders == []


@pytest.mark.slow
@pytest.mark.parametrize("action", ["on", "cycle"])
def test_after_forced_quorum_it_stays_off_until_its_network_is_stated_unplugged(forced: Site, action: str) -> None:
    assert forced.type(action, plan=True).exit_code is ExitCode.REFUSED
    with pytest.raises(Refused, match="quorum was forced without pve02") as refused:
        forced.type(action, confirm="pve02")
    fix = "fab node.power pve02 on --accept QUO-W-0003:pve02='its cluster network is unplugged'"
    assert refused.value.hint.endswith(fix)
    with pytest.raises(Refused, match="quorum was forced without pve02"):
        forced.type(action)  # before anything is asked
    assert forced.orders == []

    assert forced.type(action, confirm="pve02", accept=[UNPLUGGED]).outcome is PowerOutcome.ON

    assert forced.orders == ["on"]
    assert "accepted QUO-W-0003:pve02: its cluster network is unplugged" in forced.journal[0]


def test_a_removed_node_stays_off_whatever_is_accepted(site: Site) -> None:
    site.stage.world.alone.add("pve02")
    site.stage.world.left.append("pve02")
    with pytest.raises(Refused, match="pve02 was removed from the cluster"):
        site.type("on", confirm="pve02")
    with pytest.raises(UsageError, match="REM-W-0006:pve02 cannot be overridden"):
        site.type("on", confirm="pve02", accept=["REM-W-0006:pve02=why not"])
    assert site.orders == []


def test_what_went_wrong_while_somebody_was_asked_is_seen(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    fleet = site.fleet()

    class Slow(str):
        """A text that is typed after a while: others have lowered the votes meanwhile."""

        __slots__ = ()

        def __bool__(self) -> bool:
            site.stage.world.expected = 2
            return True

    with pytest.raises(Refused, match="quorum was forced"):
        node_power(fleet, "on", confirm=Slow("pve02"), plan=False)
    assert site.orders == []


def test_a_cycle_asks_for_all_that_a_cut_asks_for(site: Site) -> None:
    """pve02 lives, and is needed for quorum."""
    site.stage.world["pve02"].unreachable, site.stage.world["pve02"].corosync = None, "running"
    site.stage.world.kill("pve03")
    (site.folder / "power").write_text("on\n")

    plan = site.type("cycle", plan=True)
    assert (plan.outcome, plan.confirmation) == (PowerOutcome.WOULD_CYCLE, "kill pve02 and quorum")
    assert {one.code for one in plan.findings} == {"EVD-E-0006", "EVD-E-0007"}
    for typed in ("pve02", "kill pve02"):
        with pytest.raises(Refused, match="does not match the confirmation text 'kill pve02 and quorum'"):
            site.type("cycle", confirm=typed)
    assert site.orders == []

    assert site.type("cycle", confirm="kill pve02 and quorum").outcome is PowerOutcome.ON
    assert site.orders == ["off", "on"]


def test_a_cycle_of_what_is_off_asks_as_on_does(site: Site) -> None:
    with pytest.raises(Refused, match="'pve03' does not match the confirmation text 'pve02'"):
        site.type("cycle", confirm="pve03")
    assert site.orders == []


def test_what_does_not_go_off_is_not_switched_on(site: Site) -> None:
    (site.folder / "power").write_text("on\n")
    (site.folder / "deaf").touch()
    report = site.type("cycle", confirm="pve02")
    assert (report.outcome, report.exit_code) == (PowerOutcome.STILL_ON, ExitCode.NEEDS_HANDS)
    assert site.orders == ["off"]


def test_what_stays_off_is_told(site: Site) -> None:
    (site.folder / "deaf").touch()
    report = site.type("on", confirm="pve02")
    assert (report.outcome, report.exit_code) == (PowerOutcome.STILL_OFF, ExitCode.NEEDS_HANDS)


def test_where_nobody_else_answers_this_machine_notes_what_was_accepted(site: Site) -> None:
    for name in ("pve01", "pve03"):
        site.stage.world.kill(name)
    (site.folder / "logger").write_text('#!/bin/sh\necho "$*" >>"${0%/*}/log"\n')
    (site.folder / "logger").chmod(0o755)

    site.type("on", confirm="pve02", accept=["QUO-W-0003:pve02=the whole site was off"])

    assert "QUO-W-0003:pve02: the whole site was off" in (site.folder / "log").read_text()


def test_words_that_fit_nothing_are_errors(site: Site) -> None:
    with pytest.raises(UsageError, match=r"invalid action 'reset': .* status, on, off, cycle"):
        site.type("reset")
    with pytest.raises(UsageError, match="only applies to the actions on and cycle"):
        site.type("off", accept=[UNPLUGGED])
    with pytest.raises(UsageError, match="does not match any finding"):
        site.type("on", confirm="pve02", accept=[UNPLUGGED])
