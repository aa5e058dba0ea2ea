"""After HA has recovered a guest, the last line protects its unreplicated data, whatever else the dead node owns."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode
from pvefleet.core.findings.guests import IMPORT_PENDING
from pvefleet.core.findings.jobs import REPLICATION_OVERWRITES_DATA
from pvefleet.core.findings.kind import Kind
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.findings.quorum import SPLIT_BRAIN
from pvefleet.core.findings.replication import GUEST_NOT_AT_JOB_SOURCE
from pvefleet.core.program import PROGRAM
from pvefleet.features.status.command import cluster_status
from pvefleet.model.advice import last_line as choice
from tests.journeys.ha_recovery import HOME, HaRecovery
from tests.journeys.operator import STATUS, Operator
from tests.support.fleets import fleet_of
from tests.support.runbooks import with_a_recovered_guest

DISABLE = f"{PROGRAM} replication.disable 100-0"
FAILOVER = f"pvefleet guest.failover {HOME} --off {HOME}=unplugged"
OTHER_GUESTS: dict[str, Callable[[HaRecovery], object]] = {
    "template": lambda site: site.add_guest(101, options="template: 1\n", is_running=False),
    "no-copy": lambda site: site.add_guest(101),
    "stopped": lambda site: site.add_guest(101, is_running=False),
    "locked": lambda site: site.add_guest(101, options="lock: create\n", is_running=False),
    "only-backup": lambda site: site.model.backup(101, site.add_guest(101), age=0),
    "replica": lambda site: site.add_guest(101, is_replicated=True),
}


def failed_site(directory: Path, other_guest: str, seconds: float = 300.0) -> HaRecovery:
    site = HaRecovery(directory)
    OTHER_GUESTS[other_guest](site)
    site.fail(seconds)
    return site


def last_line(site: HaRecovery, command: str) -> str:
    return site.screen(command)[1][-1]


@pytest.mark.parametrize("other_guest", OTHER_GUESTS)
def test_operator_who_runs_only_last_lines_keeps_the_data_when_the_node_returns(
    other_guest: str, tmp_path: Path
) -> None:
    site = failed_site(tmp_path, other_guest)

    transcript = Operator(site, off={HOME: "unplugged"}).follow()
    site.stage.power_on(HOME)
    site.wait(2000.0)

    assert transcript.commands[:2] == [STATUS, DISABLE], str(transcript)
    assert site.has_unreplicated_data()


@pytest.mark.parametrize("other_guest", ["template", "no-copy"])
def test_last_lines_also_turn_off_a_failback_that_would_overwrite_the_data(other_guest: str, tmp_path: Path) -> None:
    site = HaRecovery(tmp_path)
    site.model.ha.rules = ""
    site.model.node_affinity("keep-100", "vm:100", f"{HOME}:2,pve01:1", strict=True)
    OTHER_GUESTS[other_guest](site)
    site.fail()

    transcript = Operator(site, off={HOME: "unplugged"}).follow()
    site.stage.power_on(HOME)
    site.wait(2000.0)

    assert site.has_unreplicated_data(), str(transcript)


@pytest.mark.parametrize("report", ["cluster.status", "cluster.check", "ha.status", "replication.status"])
def test_every_report_ends_with_the_protection(report: str, tmp_path: Path) -> None:
    site = failed_site(tmp_path, "no-copy")

    assert last_line(site, f"pvefleet {report}").endswith(DISABLE)
    down = next(problem for problem in site.pvefleet([report]).problems if problem["code"] == NODE_DOWN)
    assert down["commands"][0] == DISABLE


@pytest.mark.parametrize("other_guest", ["template", "no-copy", "locked", "only-backup"])
def test_refused_failover_ends_with_the_protection_and_afterwards_not_with_the_status(
    other_guest: str, tmp_path: Path
) -> None:
    site = failed_site(tmp_path, other_guest)

    exit_code, lines = site.screen(FAILOVER)
    assert (exit_code, lines[-1].endswith(DISABLE)) == (ExitCode.REFUSED, True), lines
    plan = json.loads("\n".join(site.screen(f"{FAILOVER} --plan --json")[1]))
    assert plan["next_command"] == DISABLE

    assert site.screen(f"{DISABLE} --yes")[0] == ExitCode.OK
    following = "guest.restore 101" if other_guest == "only-backup" else f"node.why {HOME}"
    assert following in last_line(site, FAILOVER)


def test_failover_that_a_risk_blocks_ends_with_the_protection(tmp_path: Path) -> None:
    site = failed_site(tmp_path, "replica")
    site.policy = "rpo_seconds = 60\n"

    exit_code, lines = site.screen(FAILOVER)

    assert (exit_code, "FOV-W-0010" in "".join(lines)) == (ExitCode.REFUSED, True)
    assert lines[-1].endswith(DISABLE)


def test_status_does_not_advise_the_failover_of_a_template(tmp_path: Path) -> None:
    site = failed_site(tmp_path, "template")

    assert "guest.failover" not in "".join(site.screen(STATUS)[1])


def test_failover_that_is_refused_before_ha_has_acted_leads_to_the_protection(tmp_path: Path) -> None:
    site = failed_site(tmp_path, "no-copy", seconds=70.0)
    assert last_line(site, FAILOVER).endswith("cluster.status --watch 10")

    transcript = Operator(site, off={HOME: "unplugged"}, timeout=240.0).follow()

    assert DISABLE in transcript.commands, str(transcript)


def test_protection_comes_before_the_start_of_a_guest_that_was_moved_by_hand(tmp_path: Path) -> None:
    site = failed_site(tmp_path, "replica")
    move = f"mv /etc/pve/nodes/{HOME}/qemu-server/101.conf /etc/pve/nodes/pve01/qemu-server/"
    assert site.stage.run_script("pve01", ("/bin/sh", "-c", move), "").exit == 0

    transcript = Operator(site, off={HOME: "unplugged"}).follow()

    assert transcript.commands[1] == f"{DISABLE},101-0", str(transcript)
    assert transcript.commands[2] == f"{PROGRAM} guest.start 101", str(transcript)


@pytest.mark.parametrize(
    ("is_disabled", "is_running", "command"),
    [
        (False, False, "replication.disable 300-0"),
        (False, True, "replication.disable 300-0"),
        (True, True, "cluster.status --watch 10"),
    ],
)
def test_last_line_does_not_change_with_each_retry_of_the_job(
    command: str, *, is_disabled: bool, is_running: bool
) -> None:
    world = with_a_recovered_guest(job_disabled=is_disabled, job_running=is_running, failback=0)

    assert choice.last_line(cluster_status(fleet_of(world)).findings)[-1].command == f"{PROGRAM} {command}"


@pytest.mark.parametrize("kind", [IMPORT_PENDING, REPLICATION_OVERWRITES_DATA])
def test_imminent_loss_comes_before_a_dead_node_but_not_before_a_split_brain(kind: Kind) -> None:
    down, loss, split = NODE_DOWN.finding("pve02", ""), kind.finding("100", ""), SPLIT_BRAIN.finding("lab", "")

    assert choice.last_line([down, loss]) == choice.last_line([loss]) != choice.last_line([down])
    assert choice.last_line([split, down, loss]) == choice.last_line([split]) != choice.last_line([loss])


def test_job_that_the_scheduler_has_yet_to_adopt_does_not_come_before_a_dead_node() -> None:
    findings = [NODE_DOWN.finding("pve02", ""), GUEST_NOT_AT_JOB_SOURCE.finding("100-0", "")]

    assert choice.last_line(findings) == choice.last_line(findings[:1]) != choice.last_line(findings[1:])
