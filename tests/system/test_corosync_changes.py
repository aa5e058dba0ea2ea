"""Tests for corosync.conf changes on real corosync, including the rollback that the nodes perform on their own."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from lab.client import Lab
from parsers import corosync_conf
from pvefleet.engine.steps import Step
from pvefleet.features.corosync import rollback_timer
from pvefleet.features.corosync.conf_edit import build_edits
from pvefleet.features.corosync.link_edit import with_link, without_link
from pvefleet.features.corosync.write_conf import ConfChangePremise, conf_change_steps, digest
from pvefleet.model.quorum.timers import configured_timers, derive_timeouts
from pvefleet.model.quorum.totem import ConfEdit
from tests.support.corosync_lab import (
    all_nodes_quorate,
    command_output,
    config_versions,
    install_conf,
    keep_only_first_link,
    leftover_files,
    original_conf,
    read_cluster_conf,
    reload_outdated_nodes,
)
from tests.support.fab_process import FabProcess
from tests.support.scenarios.lab_corosync_changes import corosync_change_lab, operator
from tests.support.waiting import wait_until
from tests.system.conftest import CHANGE_SECONDS, Operator

__all__ = ["corosync_change_lab", "operator"]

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
    corosync_change_lab: Lab, operator: Operator
) -> None:
    before = config_versions(corosync_change_lab)[0][0]

    exit_, output = fab(operator, "cluster.set-totem", "--set", "token=1200", "--yes")

    assert exit_ == 0, output
    assert config_versions(corosync_change_lab) == [(before + 1,) * 3] * 3
    assert "+  token: 1200" in output
    assert leftover_files(corosync_change_lab) == []
    kept = "ls /var/lib/pvefleet/backups/*/"
    assert all(
        "config.db\netc\nlayout\nmanifest.json" in command_output(corosync_change_lab, node, "sh", "-c", kept)
        for node in NODES
    )


def test_set_totem_advises_a_corosync_restart_for_a_setting_that_needs_one(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    exit_, output = fab(operator, "cluster.set-totem", "--set", "netmtu=1400", "--yes")

    assert exit_ == 0, output
    assert "fab cluster.restart-corosync" in output


@pytest.mark.story("cluster.change-link")
def test_change_link_sets_a_new_address_for_one_node_on_a_redundant_link(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    corosync_change_lab.exec("pve03", ["ip", "addr", "add", "10.78.0.13/24", "dev", "eth1"])

    exit_, output = fab(operator, "cluster.change-link", "--link", "1", "--address", "pve03=10.78.0.13", "--yes")

    assert exit_ == 0, output
    assert "ring1_addr: 10.78.0.13" in read_cluster_conf(corosync_change_lab)
    assert leftover_files(corosync_change_lab) == []


def test_change_link_readdresses_the_only_link_by_adding_a_second_link_first(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    """The change takes three reloads, so that no node is ever without a link."""
    keep_only_first_link(corosync_change_lab)
    corosync_change_lab.exec("pve03", ["ip", "addr", "add", "10.77.0.13/24", "dev", "eth0"])
    address = ["--link", "0", "--address", "pve03=10.77.0.13"]
    over = [argument for n in (1, 2, 3) for argument in ("--over-address", f"pve0{n}=10.78.0.{n}")]
    try:
        exit_, output = fab(operator, "cluster.change-link", *address, "--over", "1", *over, "--yes")

        assert exit_ == 0, output
        assert "ring0_addr: 10.77.0.13" in read_cluster_conf(corosync_change_lab)
        assert read_cluster_conf(corosync_change_lab).count("ring1_addr") == 3
        assert leftover_files(corosync_change_lab) == []
    finally:
        # corosync cannot change an address in place, so remove the link before restoring the original configuration.
        install_conf(corosync_change_lab, without_link(original_conf(corosync_change_lab), 0))
        install_conf(corosync_change_lab, original_conf(corosync_change_lab))


@pytest.mark.story("cluster.test-link")
def test_link_test_reports_failover_and_recovery_times_and_removes_its_firewall_rules(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    exit_, output = fab(operator, "cluster.test-link", "--link", "0", "--node", "pve02", "--yes")

    assert exit_ == 0, output
    times = re.findall(r"\] done: [^\[]+, after \d+(?:\.\d)? s", " ".join(output.split()))
    assert len(times) == 2, "how long the others took to take over, and how long the link to come back"
    assert command_output(corosync_change_lab, "pve02", "nft", "list", "tables") == ""


def test_link_test_firewall_rules_expire_after_the_workstation_process_is_killed(
    corosync_change_lab: Lab, operator: Operator, tmp_path: Path
) -> None:
    running = FabProcess(
        operator.hosts, tmp_path / "one", "cluster.test-link", "--link", "1", "--node", "pve02", "--yes"
    )
    running.until("drop/pve02", "intent")
    assert wait_until(lambda: command_output(corosync_change_lab, "pve02", "nft", "list", "tables") != "", 30)
    running.kill()

    assert wait_until(lambda: command_output(corosync_change_lab, "pve02", "nft", "list", "tables") == "", 60)
    exit_, output = fab(operator, "run.clean", "--yes", state_directory=tmp_path / "two")
    assert exit_ == 0, output
    assert operator.runs(PVEFLEET_STATE=str(tmp_path / "three"))[0]["state"] == "cleaned"


@pytest.mark.story("cluster.refresh-node")
def test_refresh_node_updates_a_node_that_missed_a_corosync_conf_change(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    corosync_change_lab.exec("pve03", ["systemctl", "stop", "corosync"])
    old = corosync_conf.read(read_cluster_conf(corosync_change_lab))
    new = read_cluster_conf(corosync_change_lab).replace(
        f"config_version: {old.config_version}", f"config_version: {old.config_version + 1}"
    )
    put = "cat >/etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"
    assert wait_until(lambda: corosync_change_lab.exec("pve01", ["sh", "-c", put], stdin=new.encode())[0] == 0, 30)

    exit_, output = fab(operator, "cluster.refresh-node", "pve03", "--yes")

    assert exit_ == 0, output
    assert config_versions(corosync_change_lab) == [(old.config_version + 1,) * 3] * 3
    assert leftover_files(corosync_change_lab) == []


def make_isolating_edit(lab: Lab, *together: str) -> tuple[ConfChangePremise, ConfEdit]:
    """Return an edit that corosync accepts but that leaves one link, on which only the *together* nodes connect."""
    now = corosync_conf.read(read_cluster_conf(lab))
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
    return ConfChangePremise("pve01", NODES, (1, 2, 3), digest(read_cluster_conf(lab)), (edit,), times), edit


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
    return config_versions(lab) == [(version,) * 3] * 3 and all_nodes_quorate(lab) and leftover_files(lab) == []


def test_rollback_timer_restores_corosync_conf_on_all_nodes_without_the_workstation(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    """The timer also fires on a node whose clock is set back by an hour."""
    premise, edit = make_isolating_edit(corosync_change_lab)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(corosync_change_lab, stage, arm, write)
    corosync_change_lab.skew("pve02", -3600.0)
    try:
        assert wait_until(lambda: not all_nodes_quorate(corosync_change_lab), 30)
        assert wait_until(lambda: is_rolled_back(corosync_change_lab, edit.version + 1), ROLLBACK_TIMEOUT), (
            config_versions(corosync_change_lab),
            leftover_files(corosync_change_lab),
        )
    finally:
        corosync_change_lab.skew("pve02", 0.0)


def test_rollback_timer_restores_corosync_conf_on_all_nodes_if_one_node_is_isolated(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    premise, edit = make_isolating_edit(corosync_change_lab, "pve01", "pve02")
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(corosync_change_lab, stage, arm, write)
    reload_outdated_nodes(corosync_change_lab, edit.version)

    assert wait_until(
        lambda: "Nodes:            2" in command_output(corosync_change_lab, "pve01", "corosync-quorumtool", "-s"), 30
    )
    assert wait_until(lambda: is_rolled_back(corosync_change_lab, edit.version + 1), ROLLBACK_TIMEOUT), (
        config_versions(corosync_change_lab),
        leftover_files(corosync_change_lab),
    )


def test_rollback_timer_restores_corosync_conf_on_a_node_that_reboots_before_it_fires(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    premise, edit = make_isolating_edit(corosync_change_lab)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(corosync_change_lab, stage, arm, write)
    corosync_change_lab.kill("pve02")
    corosync_change_lab.start("pve02")

    assert wait_until(lambda: is_rolled_back(corosync_change_lab, edit.version + 1), ROLLBACK_TIMEOUT), (
        config_versions(corosync_change_lab),
        leftover_files(corosync_change_lab),
    )


@pytest.mark.parametrize("cancelled", [(), ("pve03",)])
def test_rollback_timer_keeps_the_new_corosync_conf_if_the_cluster_is_healthy(
    corosync_change_lab: Lab, operator: Operator, cancelled: tuple[str, ...]
) -> None:
    before = config_versions(corosync_change_lab)
    now = corosync_conf.read(read_cluster_conf(corosync_change_lab))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    premise = ConfChangePremise(
        "pve01",
        NODES,
        (1, 2, 3),
        digest(read_cluster_conf(corosync_change_lab)),
        (edit,),
        derive_timeouts(configured_timers(now)),
    )
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(corosync_change_lab, stage, arm, write)
    for name in cancelled:
        corosync_change_lab.exec(name, list(rollback_timer.cancel_command(name).argv), timeout=60)

    assert wait_until(lambda: leftover_files(corosync_change_lab) == [], ROLLBACK_TIMEOUT)
    assert config_versions(corosync_change_lab) == [(before[0][0] + 1,) * 3] * 3


def test_rollback_reaches_all_nodes_if_a_link_fails_after_one_node_cancelled_its_timer(
    corosync_change_lab: Lab, operator: Operator
) -> None:
    now = corosync_conf.read(read_cluster_conf(corosync_change_lab))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    premise = ConfChangePremise(
        "pve01",
        NODES,
        (1, 2, 3),
        digest(read_cluster_conf(corosync_change_lab)),
        (edit,),
        derive_timeouts(configured_timers(now)),
    )
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    run_steps_on_nodes(corosync_change_lab, stage, arm, write)
    corosync_change_lab.exec("pve03", list(rollback_timer.cancel_command("pve03").argv), timeout=60)
    corosync_change_lab.cut("pve02", link=1)
    try:
        assert wait_until(lambda: is_rolled_back(corosync_change_lab, edit.version + 1), ROLLBACK_TIMEOUT), (
            config_versions(corosync_change_lab),
            leftover_files(corosync_change_lab),
        )
    finally:
        corosync_change_lab.heal("pve02", link=1)
