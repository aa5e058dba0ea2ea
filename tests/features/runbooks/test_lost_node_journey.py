"""An operator on a terminal follows lost-node for an HA guest with failback, also across a second failure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow

HOME, PEER, REFUGE = "pve03", "pve01", "pve02"
LOST_NODE = f"pvefleet runbook.run lost-node --set node={HOME}"


@contextmanager
def failed_home(directory: Path, *, bmc: bool = False) -> Iterator[Site]:
    """Yield a cluster in which HA has recovered VM 100 from its preferred node."""
    site = Site(directory, bmc=bmc)
    with site.running():
        site.add(Guest(100, "replica", is_ha=True), HOME, [REFUGE], prefers_home=True)
        site.wait(100.0)
        site.die(HOME)
        yield site


def follow_to_the_repair(site: Site) -> str:
    """Follow the runbook, which the operator leaves at the repair. Return the resume command."""
    assert site.type(LOST_NODE) == 20
    assert f"paused: Repair {HOME}" in site.screen_text, screens(site)
    assert (has_failback(site), disabled_jobs(site)) == (False, ["100-0"])
    return re.findall(r"\S+ run\.resume \S+", site.last)[0]


def screens(site: Site) -> str:
    return "\n".join(site.log)


def has_failback(site: Site) -> bool:
    return "failback 0" not in site.model.ha.resources


def disabled_jobs(site: Site) -> list[str]:
    return [job.id for job in site.model.replication_jobs.values() if job.is_disabled]


def assert_at_home_without_loss(site: Site) -> None:
    state = (site.model.nodes_running(100), disabled_jobs(site), site.faults, site.forgotten())
    assert state == ([HOME], [], [], []), screens(site)


@pytest.mark.parametrize("bmc", [False, True])
def test_lost_node_pauses_at_the_repair_and_restores_everything_when_resumed(bmc: bool, tmp_path: Path) -> None:
    with failed_home(tmp_path, bmc=bmc) as site:
        resume = follow_to_the_repair(site)
        site.come_back(HOME)

        assert site.turn(resume) == "ok", screens(site)

        assert_at_home_without_loss(site)
        assert has_failback(site)


def test_operator_does_not_confirm_that_a_node_is_unplugged_without_knowing_it(tmp_path: Path) -> None:
    with failed_home(tmp_path) as site:
        site.off.clear()

        assert site.type(LOST_NODE) == 20

        assert f"paused: Unplug {HOME}" in site.screen_text, screens(site)
        assert "marked as done" not in screens(site)


def test_lost_node_can_be_resumed_after_the_status_has_brought_the_guest_home(tmp_path: Path) -> None:
    with failed_home(tmp_path) as site:
        resume = follow_to_the_repair(site)
        site.come_back(HOME)
        site.turn()
        assert_at_home_without_loss(site)

        assert site.type(resume) == 0, screens(site)

        assert_at_home_without_loss(site)
        assert has_failback(site)


def test_status_leads_to_the_failback_that_a_paused_runbook_has_turned_off(tmp_path: Path) -> None:
    with failed_home(tmp_path) as site:
        follow_to_the_repair(site)
        site.come_back(HOME)

        assert (site.turn(), has_failback(site)) == ("ok", True)


@pytest.mark.parametrize("command", ["zfs rename", "pvesr enable"])
def test_lost_node_leads_to_the_status_and_keeps_the_data_if_the_node_fails_again(command: str, tmp_path: Path) -> None:
    with failed_home(tmp_path) as site:
        resume = follow_to_the_repair(site)
        site.come_back(HOME)
        with dying_after_the_step_with(site, command):
            site.type(resume)
        site.wait(300.0)

        site.type(resume)

        assert (site.code, site.last.endswith(" cluster.status"), has_failback(site)) == (20, True, False), screens(
            site
        )
        site.turn()
        site.come_back(HOME)
        assert site.turn() == "ok", screens(site)
        assert site.type(resume) == 0, screens(site)
        assert_at_home_without_loss(site)
        assert has_failback(site)


@contextmanager
def dying_after_the_step_with(site: Site, command: str) -> Iterator[None]:
    """Cut the power of the repaired node as soon as the pvefleet command that runs the native *command* has ended."""
    run_child, earlier = site._run_child, len(site.stage.commands(command))

    def run_and_cut(*arguments: object) -> int:
        exit_code = run_child(*arguments)
        if site.stage.commands(command)[earlier:] and HOME in site.up:
            site.cut(HOME)
        return exit_code

    site._run_child = run_and_cut
    yield
    del site._run_child


def test_lost_node_leads_to_the_status_while_the_node_that_confirms_the_repair_is_down(tmp_path: Path) -> None:
    with failed_home(tmp_path) as site:
        resume = follow_to_the_repair(site)
        site.come_back(HOME)
        site.die(PEER)

        site.type(resume)
        site.type(resume)

        assert (site.code, site.last.endswith(" cluster.status")) == (21, True), screens(site)
        site.come_back(PEER)
        assert site.turn(resume) == "ok", screens(site)
        assert_at_home_without_loss(site)
