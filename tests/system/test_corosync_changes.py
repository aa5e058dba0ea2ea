"""Tests for corosync.conf changes on real corosync, including the rollback that the nodes perform on their own."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lab.client import Lab
from parsers import corosync_conf
from pvefleet.cluster.timers import configured_timers, derive_timeouts
from pvefleet.cluster.totem import ConfEdit
from pvefleet.corosync import rollback_timer
from pvefleet.corosync.conf_edit import build_edits
from pvefleet.corosync.link_edit import with_link, without_link
from pvefleet.corosync.write_conf import ConfChangePremise, conf_change_steps, digest
from pvefleet.engine.procedure import Step
from tests.support.changing import Changing
from tests.support.corosync_lab import (
    conf,
    lay,
    left_behind,
    made_with,
    quorate,
    reload_the_rest,
    state,
    text,
    with_one_link,
)
from tests.support.scenarios.lab_corosync_changes import changed, operator
from tests.support.waiting import wait_until
from tests.system.conftest import CHANGE_SECONDS, Operator

__all__ = ["changed", "operator"]

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

NODES = ("pve01", "pve02", "pve03")
ROLLBACK_DELAY = 18
"""Seconds after which the rollback timer fires in these tests."""
ROLLBACK_TIMEOUT = 120.0
"""Seconds within which a rollback must have repaired the cluster, including the timer's delay."""


def fab(operator: Operator, *argv: str, state_directory: Path | None = None) -> tuple[int, str]:
    """Run a change with the longer timeout for changes, and return its exit code and output."""
    variables = {"PVEFLEET_STATE": str(state_directory)} if state_directory else {}
    result = operator.fab(*argv, seconds=CHANGE_SECONDS, **variables)
    return result.exit, result.out + result.err


@pytest.mark.story("cluster.set-totem")
def test_set_totem_updates_all_nodes_keeps_a_backup_and_leaves_no_temporary_state(
    changed: Lab, operator: Operator
) -> None:
    before = state(changed)[0][0]

    exit_, output = fab(operator, "cluster.set-totem", "--set", "token=1200", "--yes")

    assert exit_ == 0, output
    assert state(changed) == [(before + 1,) * 3] * 3
    assert "+  token: 1200" in output
    assert left_behind(changed) == []
    kept = "ls /var/lib/pvefleet/backups/*/"
    assert all("config.db\netc\nlayout\nmanifest.json" in text(changed, node, "sh", "-c", kept) for node in NODES)


def test_set_totem_advises_a_corosync_restart_for_a_setting_that_needs_one(changed: Lab, operator: Operator) -> None:
    exit_, output = fab(operator, "cluster.set-totem", "--set", "netmtu=1400", "--yes")

    assert exit_ == 0, output
    assert "fab cluster.restart-corosync" in output


@pytest.mark.story("cluster.remove-link", "cluster.add-link")
def test_remove_link_and_add_link_remove_and_restore_a_corosync_link(changed: Lab, operator: Operator) -> None:
    exit_, output = fab(operator, "cluster.remove-link", "--link", "1", "--yes")
    assert exit_ == 0, output
    assert "ring1_addr" not in conf(changed)

    addresses = [argument for n in (1, 2, 3) for argument in ("--address", f"pve0{n}=10.78.0.{n}")]
    exit_, output = fab(operator, "cluster.add-link", "--link", "1", *addresses, "--yes")
    assert exit_ == 0, output
    assert conf(changed).count("ring1_addr") == 3
    assert left_behind(changed) == []


@pytest.mark.story("cluster.change-link")
def test_change_link_sets_a_new_address_for_one_node_on_a_redundant_link(changed: Lab, operator: Operator) -> None:
    changed.exec("pve03", ["ip", "addr", "add", "10.78.0.13/24", "dev", "eth1"])

    exit_, output = fab(operator, "cluster.change-link", "--link", "1", "--address", "pve03=10.78.0.13", "--yes")

    assert exit_ == 0, output
    assert "ring1_addr: 10.78.0.13" in conf(changed)
    assert left_behind(changed) == []


def test_change_link_readdresses_the_only_link_by_adding_a_second_link_first(changed: Lab, operator: Operator) -> None:
    """The change takes three reloads, so that no node is ever without a link."""
    with_one_link(changed)
    changed.exec("pve03", ["ip", "addr", "add", "10.77.0.13/24", "dev", "eth0"])
    address = ["--link", "0", "--address", "pve03=10.77.0.13"]
    over = [argument for n in (1, 2, 3) for argument in ("--over-address", f"pve0{n}=10.78.0.{n}")]
    try:
        exit_, output = fab(operator, "cluster.change-link", *address, "--over", "1", *over, "--yes")

        assert exit_ == 0, output
        assert "ring0_addr: 10.77.0.13" in conf(changed)
        assert conf(changed).count("ring1_addr") == 3
        assert left_behind(changed) == []
    finally:
        # corosync cannot change an address in place, so remove the link before restoring the original configuration.
        lay(changed, without_link(made_with(changed), 0))
        lay(changed, made_with(changed))


@pytest.mark.story("cluster.test-link")
def test_link_test_reports_failover_and_recovery_times_and_removes_its_firewall_rules(
    changed: Lab, operator: Operator
) -> None:
    exit_, output = fab(operator, "cluster.test-link", "--link", "0", "--node", "pve02", "--yes")

    assert exit_ == 0, output
    times = re.findall(r"\] done: [^\[]+, after \d+(?:\.\d)? s", " ".join(output.split()))
    assert len(times) == 2, "how long the others took to take over, and how long the link to come back"
    assert text(changed, "pve02", "nft", "list", "tables") == ""


def test_link_test_firewall_rules_expire_after_the_workstation_process_is_killed(
    changed: Lab, operator: Operator, tmp_path: Path
) -> None:
    running = Changing(operator.hosts, tmp_path / "one", "cluster.test-link", "--link", "1", "--node", "pve02", "--yes")
    running.until("drop/pve02", "intent")
    assert wait_until(lambda: text(changed, "pve02", "nft", "list", "tables") != "", 30)
    running.kill()

    assert wait_until(lambda: text(changed, "pve02", "nft", "list", "tables") == "", 60)
    exit_, output = fab(operator, "run.clean", "--yes", state_directory=tmp_path / "two")
    assert exit_ == 0, output
    assert operator.runs(PVEFLEET_STATE=str(tmp_path / "three"))[0]["state"] == "cleaned"


@pytest.mark.story("cluster.refresh-node")
def test_refresh_node_updates_a_node_that_missed_a_corosync_conf_change(changed: Lab, operator: Operator) -> None:
    changed.exec("pve03", ["systemctl", "stop", "corosync"])
    old = corosync_conf.read(conf(changed))
    new = conf(changed).replace(f"config_version: {old.config_version}", f"config_version: {old.config_version + 1}")
    put = "cat >/etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"
    assert wait_until(lambda: changed.exec("pve01", ["sh", "-c", put], stdin=new.encode())[0] == 0, 30)

    exit_, output = fab(operator, "cluster.refresh-node", "pve03", "--yes")

    assert exit_ == 0, output
    assert state(changed) == [(old.config_version + 1,) * 3] * 3
    assert left_behind(changed) == []


def make_isolating_edit(lab: Lab, *together: str) -> tuple[ConfChangePremise, ConfEdit]:
    """Return an edit that corosync accepts but that leaves one link, on which only the *together* nodes connect."""
    now = corosync_conf.read(conf(lab))
    addresses = {
        name: f"10.78.0.{at + 30}" if name in together else f"10.99.{at}.1" for at, name in enumerate(NODES, 1)
    }
    for name, address in addresses.items():
        bits = 24 if name in together else 32
        lab.exec(name, ["ip", "addr", "replace", f"{address}/{bits}", "dev", "eth1"])
    isolating = with_link(now, 2, addresses)
    for link in {number for node in now.nodes for number, _ in node.addresses}:
        isolating = without_link(isolating, link)
    (edit,) = build_edits(now, [("cut everybody off", isolating)])
    times = derive_timeouts(configured_timers(now))
    return ConfChangePremise("pve01", NODES, (1, 2, 3), digest(conf(lab)), (edit,), times), edit


def run_steps_on_nodes(lab: Lab, *steps: Step) -> None:
    """Run only the node commands of *steps*, as if the workstation disappeared afterwards.

    No verification runs in between, so the rollback timer is shortened to fire soon after the last step.
    """
    for step in steps:
        for command in step.act:
            if step.id.startswith("arm/"):
                command = rollback_timer.arm_command(command.node, ROLLBACK_DELAY)
            code, out, err = lab.exec(command.node, list(command.argv), stdin=command.stdin, timeout=90)
            assert code == 0, (step.id, command.node, out, err)


def is_rolled_back(lab: Lab, version: int) -> bool:
    return state(lab) == [(version,) * 3] * 3 and quorate(lab) and left_behind(lab) == []


@pytest.mark.story
def test_rollback_timer_restores_corosync_conf_on_all_nodes_without_the_workstation(
    changed: Lab, operator: Operator
) -> None:
    """The timer also fires on a node whose clock is set back by an hour."""
    premise, edit = make_isolating_edit(changed)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(changed, stage, arm, write)
    changed.skew("pve02", -3600.0)
    try:
        assert wait_until(lambda: not quorate(changed), 30)
        assert wait_until(lambda: is_rolled_back(changed, edit.version + 1), ROLLBACK_TIMEOUT), (
            state(changed),
            left_behind(changed),
        )
    finally:
        changed.skew("pve02", 0.0)


def test_rollback_timer_restores_corosync_conf_on_all_nodes_if_one_node_is_isolated(
    changed: Lab, operator: Operator
) -> None:
    premise, edit = make_isolating_edit(changed, "pve01", "pve02")
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(changed, stage, arm, write)
    reload_the_rest(changed, edit.version)

    assert wait_until(lambda: "Nodes:            2" in text(changed, "pve01", "corosync-quorumtool", "-s"), 30)
    assert wait_until(lambda: is_rolled_back(changed, edit.version + 1), ROLLBACK_TIMEOUT), (
        state(changed),
        left_behind(changed),
    )


def test_rollback_timer_restores_corosync_conf_on_a_node_that_reboots_before_it_fires(
    changed: Lab, operator: Operator
) -> None:
    premise, edit = make_isolating_edit(changed)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(changed, stage, arm, write)
    changed.kill("pve02")
    changed.start("pve02")

    assert wait_until(lambda: is_rolled_back(changed, edit.version + 1), ROLLBACK_TIMEOUT), (
        state(changed),
        left_behind(changed),
    )


@pytest.mark.parametrize("cancelled", [(), ("pve03",)])
def test_rollback_timer_keeps_the_new_corosync_conf_if_the_cluster_is_healthy(
    changed: Lab, operator: Operator, cancelled: tuple[str, ...]
) -> None:
    before = state(changed)
    now = corosync_conf.read(conf(changed))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    premise = ConfChangePremise(
        "pve01", NODES, (1, 2, 3), digest(conf(changed)), (edit,), derive_timeouts(configured_timers(now))
    )
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(changed, stage, arm, write)
    for name in cancelled:
        changed.exec(name, list(rollback_timer.cancel_command(name).argv), timeout=60)

    assert wait_until(lambda: left_behind(changed) == [], ROLLBACK_TIMEOUT)
    assert state(changed) == [(before[0][0] + 1,) * 3] * 3


def test_rollback_reaches_all_nodes_if_a_link_fails_after_one_node_cancelled_its_timer(
    changed: Lab, operator: Operator
) -> None:
    now = corosync_conf.read(conf(changed))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    premise = ConfChangePremise(
        "pve01", NODES, (1, 2, 3), digest(conf(changed)), (edit,), derive_timeouts(configured_timers(now))
    )
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(changed, stage, arm, write)
    changed.exec("pve03", list(rollback_timer.cancel_command("pve03").argv), timeout=60)
    changed.cut("pve02", link=1)
    try:
        assert wait_until(lambda: is_rolled_back(changed, edit.version + 1), ROLLBACK_TIMEOUT), (
            state(changed),
            left_behind(changed),
        )
    finally:
        changed.heal("pve02", link=1)
