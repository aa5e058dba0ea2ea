"""A step notices that a node it depends on has died, and the last lines lead from the stopped run to the rescue."""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import dataclass
from unittest.mock import patch

import pytest

from pvefleet.core.errors import UnreachableReason
from pvefleet.engine.lost_nodes import NodeWatch
from pvefleet.model.runs.open_run import down_nodes
from tests.support.update_stage import MINOR_UPGRADE
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow

MIGRATE = ("guest.migrate 100 pve02", "^qm migrate 100 ")
REPLICATE = ("replication.run 100-0", "^pvesr schedule-now")
DRAIN = ("node.drain pve01", "^qm migrate 100 ")
REBOOT = ("node.reboot pve01", "^qm migrate 100 ")
SHUTDOWN = ("node.shutdown pve01", "^qm migrate 100 ")
UPDATE = ("node.update pve01 pve02", " -y .*dist-upgrade$")
RESTORE = ("guest.restore 100 --to pve02", "^(qm create|qmrestore) ")
LONG = 600.0
"""Seconds that the native work takes. No test waits for it by accident."""


@contextmanager
def cluster(directory, nodes=3, **options):
    """VM 100 runs on pve01 and VM 101 on pve02. Each has a replica on the other node."""
    site = Site(directory, nodes, **options)
    with site.running():
        site.add(Guest(100, "replica"), "pve01", ["pve02"], backup=True)
        site.add(Guest(101, "replica"), "pve02", ["pve01"])
        for node in site.model.nodes.values():
            node.packages.pending = node.packages.mirror = MINOR_UPGRADE
        # The model keeps the last LRM status of a dead node only if HA has been used.
        site.stage.run("pve01", "ha-manager crm-command node-maintenance disable pve01")
        site.wait(100.0)
        # Otherwise, the newer job of VM 101 leaves no proof that VM 100 is older than its replica.
        site.replicate(100)
        yield site


@dataclass
class Wait:
    """How long a run went on after a fault."""

    polls: int = 0
    seconds: float = 0.0


def run_with_fault(site, run, fault):
    """Type the command of *run*, and call *fault* while its native command is at work."""
    command, native = run
    stage, usual, update = site.stage, dict(site.stage.seconds), NodeWatch.update
    wait, began = Wait(), []

    def strike():
        began.append(stage.now)
        fault()

    def count(*arguments, **options):
        wait.polls += bool(began)
        return update(*arguments, **options)

    stage.seconds |= {"migrate": LONG, "replication": LONG}
    stage.before(native, lambda _: stage.call_later(0.5, strike), times=1)
    with patch.object(NodeWatch, "update", count):
        site.type(f"pvefleet {command}")
    assert began, site.screen_text
    stage.seconds, wait.seconds = usual, stage.now - began[0]
    return wait


def for_a_second(call):
    yield 1.0
    return (yield from call.proceed())


def text(site):
    return " ".join(site.screen_text.split())


def screens(site):
    return "\n".join(site.log)


def move_to_another_workstation(site):
    site.environment.variables["PVEFLEET_STATE"] = str(site.directory / "other-workstation")


def leases(site):
    return [name for name in site.up if (site.stage.node(name) / "pvefleet" / "lease").exists()]


def assert_rescued(site, wish=""):
    """The last lines bring every guest back and free the lease. After the node's return, the cluster is healthy."""
    assert site.turn(wish) == "manual", screens(site)
    assert (site.down_guests(), leases(site)) == ([], []), screens(site)
    for node in list(site.off):
        site.come_back(node)
    site.turn()
    site.wait(1000.0)
    assert site.turn() == "ok", screens(site)
    assert (site.down_guests(), site.faults) == ([], []), screens(site)
    assert site.type("pvefleet run.resume --plan") == 0
    assert "no run is open" in text(site)


@pytest.mark.parametrize("dead", ["pve01", "pve02"], ids=["source", "target"])
@pytest.mark.parametrize("run", [MIGRATE, REPLICATE, DRAIN, REBOOT, SHUTDOWN], ids=lambda run: run[0].split()[0])
def test_a_transfer_that_loses_a_node_fails_at_once_and_leads_to_the_rescue(tmp_path, run, dead):
    with cluster(tmp_path) as site:
        wait = run_with_fault(site, run, lambda: site.cut(dead))

        assert f"{dead} appears to be down" in text(site)
        assert site.last.endswith(" cluster.status")
        assert wait.seconds < 60, site.screen_text
        # The other lanes of a drain go on.
        assert wait.polls == 2 or run is DRAIN, site.screen_text
        move_to_another_workstation(site)
        assert_rescued(site)


@pytest.mark.parametrize("run", [REBOOT, SHUTDOWN], ids=lambda run: run[0].split()[0])
def test_run_show_on_another_workstation_leads_to_the_abort_and_the_rescue(tmp_path, run):
    with cluster(tmp_path) as site:
        run_with_fault(site, run, lambda: site.cut("pve01"))
        move_to_another_workstation(site)
        site.type("pvefleet run.show")

        assert "run.clean --run" in site.last
        assert_rescued(site, "pvefleet run.show")


def test_a_restore_that_loses_its_target_fails_at_once_and_leads_to_the_rescue(tmp_path):
    with cluster(tmp_path) as site:
        assert site.by_hand(100, "shutdown")
        site.guests[100].should_run = False
        site.stage.on(RESTORE[1], for_a_second, times=1)
        wait = run_with_fault(site, RESTORE, lambda: site.cut("pve02"))

        assert "failed: restore VM 100 on pve02: pve02 " in text(site)
        assert wait.polls <= 2
        assert site.last.endswith(" cluster.status")
        move_to_another_workstation(site)
        site.wait(120.0)
        assert site.turn() == "manual", screens(site)
        assert (site.down_guests(), leases(site)) == ([], []), screens(site)


@pytest.mark.parametrize(("dead", "min_seconds"), [("pve02", 120), ("pve01", 0)], ids=["upgrading", "next"])
def test_a_rolling_update_that_loses_a_node_stops_and_leads_to_the_rescue(tmp_path, dead, min_seconds):
    """An upgrade restarts corosync and sshd, so its own node gets time to reconnect."""
    with cluster(tmp_path) as site:
        wait = run_with_fault(site, UPDATE, lambda: site.cut(dead))

        assert f"{dead} appears to be down" in text(site)
        assert min_seconds <= wait.seconds < min_seconds + 70
        move_to_another_workstation(site)
        assert_rescued(site)


def test_a_node_that_does_not_return_from_its_reboot_gets_the_whole_timeout(tmp_path):
    with cluster(tmp_path) as site:
        site.stage.stays_down.add("pve01")
        began = site.stage.now
        site.type("pvefleet node.reboot pve01")

        assert "failed: reboot pve01" in text(site)
        assert site.stage.now - began > 900
        site.stage.stays_down.clear()
        site.off["pve01"] = "its console shows a kernel panic"
        move_to_another_workstation(site)
        assert_rescued(site)


def test_a_reboot_notices_that_another_node_has_died_meanwhile(tmp_path):
    with cluster(tmp_path, 5) as site:
        wait = run_with_fault(site, ("node.reboot pve01", "systemctl reboot"), lambda: site.cut("pve02"))

        assert "pve02 appears to be down" in text(site)
        assert wait.polls == 2


def test_a_resume_without_the_dead_node_stops_again_and_continues_after_its_return(tmp_path):
    with cluster(tmp_path) as site:
        run_with_fault(site, ("node.reboot pve03", "node-maintenance enable"), lambda: site.cut("pve03"))
        began = site.stage.now
        site.type("pvefleet run.resume")

        assert "pve03 appears to be down" in text(site)
        assert site.stage.now - began < 60
        assert len(site.stage.commands("node-maintenance enable")) == 1
        site.come_back("pve03")
        site.turn()
        assert any("done: reboot pve03" in line for line in site.log), screens(site)
        assert site.turn() == "ok", screens(site)


def test_the_survivor_of_two_nodes_without_a_qdevice_notices_the_loss(tmp_path):
    with cluster(tmp_path, 2) as site:
        wait = run_with_fault(site, MIGRATE, lambda: site.cut("pve01"))

        assert "pve01 appears to be down" in text(site)
        assert wait.polls == 2


def test_a_partition_without_quorum_proves_nothing_about_the_majority(tmp_path):
    with cluster(tmp_path) as site:
        observe = site.stage.process("one").run_context().observe
        site.cut("pve01")
        assert down_nodes(observe(frozenset()), ["pve01", "pve02"]) == ["pve01"]
        site.cut("pve02")
        assert down_nodes(observe(frozenset()), ["pve01", "pve02"]) == []


@pytest.mark.parametrize("node", ["pve01", "pve02"])
def test_a_member_that_is_unreachable_from_the_workstation_does_not_fail_the_step(tmp_path, node):
    with cluster(tmp_path) as site:

        def lose_route():
            site.model[node].unreachable = UnreachableReason.TIMEOUT
            site.stage.call_later(LONG / 2, lambda: setattr(site.model[node], "unreachable", None))

        run_with_fault(site, MIGRATE, lose_route)

        assert site.code == 0, site.screen_text
        assert site.model.nodes_running(100) == ["pve02"]


def test_the_death_of_an_uninvolved_node_does_not_fail_a_migration(tmp_path):
    with cluster(tmp_path) as site:
        wait = run_with_fault(site, MIGRATE, lambda: site.cut("pve03"))

        assert site.code == 0, site.screen_text
        assert wait.seconds >= LONG - 1
