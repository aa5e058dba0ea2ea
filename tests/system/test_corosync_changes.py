"""Changes of corosync.conf on real corosync: undisturbed, killed and resumed, and put back by the nodes themselves."""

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
SOON = 18
"""Seconds after which a fallback fires here."""
COMES_BACK = 120.0
"""Seconds in which a fallback has to have healed a cluster, its own waiting included."""


def fab(operator: Operator, *argv: str, folder: Path | None = None) -> tuple[int, str]:
    """Run a change to its end; it may take longer than a report."""
    machine = {"PVEFLEET_STATE": str(folder)} if folder else {}
    ran = operator.fab(*argv, seconds=CHANGE_SECONDS, **machine)
    return ran.exit, ran.out + ran.err


@pytest.mark.story("cluster.set-totem")
def test_a_setting_changes_everywhere_and_nothing_is_left_behind(changed: Lab, operator: Operator) -> None:
    before = state(changed)[0][0]

    exit_, said = fab(operator, "cluster.set-totem", "--set", "token=1200", "--yes")

    assert exit_ == 0, said
    assert state(changed) == [(before + 1,) * 3] * 3
    assert "+  token: 1200" in said
    assert left_behind(changed) == []
    kept = "ls /var/lib/pvefleet/backups/*/"
    assert all("config.db\netc\nlayout\nmanifest.json" in text(changed, node, "sh", "-c", kept) for node in NODES)


def test_a_setting_that_waits_for_a_restart_says_so(changed: Lab, operator: Operator) -> None:
    exit_, said = fab(operator, "cluster.set-totem", "--set", "netmtu=1400", "--yes")

    assert exit_ == 0, said
    assert "fab cluster.restart-corosync" in said


@pytest.mark.story("cluster.remove-link", "cluster.add-link")
def test_a_link_is_removed_and_added_again(changed: Lab, operator: Operator) -> None:
    exit_, said = fab(operator, "cluster.remove-link", "--link", "1", "--yes")
    assert exit_ == 0, said
    assert "ring1_addr" not in conf(changed)

    addresses = [word for n in (1, 2, 3) for word in ("--address", f"pve0{n}=10.78.0.{n}")]
    exit_, said = fab(operator, "cluster.add-link", "--link", "1", *addresses, "--yes")
    assert exit_ == 0, said
    assert conf(changed).count("ring1_addr") == 3
    assert left_behind(changed) == []


@pytest.mark.story("cluster.change-link")
def test_a_link_changes_its_address_by_two_reloads(changed: Lab, operator: Operator) -> None:
    changed.exec("pve03", ["ip", "addr", "add", "10.78.0.13/24", "dev", "eth1"])

    exit_, said = fab(operator, "cluster.change-link", "--link", "1", "--address", "pve03=10.78.0.13", "--yes")

    assert exit_ == 0, said
    assert "ring1_addr: 10.78.0.13" in conf(changed)
    assert left_behind(changed) == []


def test_the_only_link_changes_its_address_over_a_new_one(changed: Lab, operator: Operator) -> None:
    """Three reloads: nobody is without a link at any time."""
    with_one_link(changed)
    changed.exec("pve03", ["ip", "addr", "add", "10.77.0.13/24", "dev", "eth0"])
    address = ["--link", "0", "--address", "pve03=10.77.0.13"]
    over = [word for n in (1, 2, 3) for word in ("--over-address", f"pve0{n}=10.78.0.{n}")]
    try:
        exit_, said = fab(operator, "cluster.change-link", *address, "--over", "1", *over, "--yes")

        assert exit_ == 0, said
        assert "ring0_addr: 10.77.0.13" in conf(changed)
        assert conf(changed).count("ring1_addr") == 3
        assert left_behind(changed) == []
    finally:
        # No address changes in place, back neither: that link goes first.
        lay(changed, without_link(made_with(changed), 0))
        lay(changed, made_with(changed))


@pytest.mark.story("cluster.test-link")
def test_a_link_is_cut_on_one_node_and_comes_back(changed: Lab, operator: Operator) -> None:
    exit_, said = fab(operator, "cluster.test-link", "--link", "0", "--node", "pve02", "--yes")

    assert exit_ == 0, said
    times = re.findall(r"\] done: [^\[]+, after \d+(?:\.\d)? s", " ".join(said.split()))
    assert len(times) == 2, "how long the others took to take over, and how long the link to come back"
    assert text(changed, "pve02", "nft", "list", "tables") == ""


def test_the_packets_come_through_again_when_the_workstation_vanishes(
    changed: Lab, operator: Operator, tmp_path: Path
) -> None:
    running = Changing(operator.hosts, tmp_path / "one", "cluster.test-link", "--link", "1", "--node", "pve02", "--yes")
    running.until("drop/pve02", "intent")
    assert wait_until(lambda: text(changed, "pve02", "nft", "list", "tables") != "", 30)
    running.kill()

    assert wait_until(lambda: text(changed, "pve02", "nft", "list", "tables") == "", 60)
    exit_, said = fab(operator, "run.clean", "--yes", folder=tmp_path / "two")
    assert exit_ == 0, said
    assert operator.runs(PVEFLEET_STATE=str(tmp_path / "three"))[0]["state"] == "cleaned"


@pytest.mark.story("cluster.refresh-node")
def test_a_node_that_slept_through_a_change_comes_back(changed: Lab, operator: Operator) -> None:
    changed.exec("pve03", ["systemctl", "stop", "corosync"])
    old = corosync_conf.read(conf(changed))
    new = conf(changed).replace(f"config_version: {old.config_version}", f"config_version: {old.config_version + 1}")
    put = "cat >/etc/pve/corosync.conf.new && mv /etc/pve/corosync.conf.new /etc/pve/corosync.conf"
    assert wait_until(lambda: changed.exec("pve01", ["sh", "-c", put], stdin=new.encode())[0] == 0, 30)

    exit_, said = fab(operator, "cluster.refresh-node", "pve03", "--yes")

    assert exit_ == 0, said
    assert state(changed) == [(old.config_version + 1,) * 3] * 3
    assert left_behind(changed) == []


def breaking(lab: Lab, *together: str) -> tuple[ConfChangePremise, ConfEdit]:
    """An edit that corosync takes and that cuts nodes off: one link, over addresses that only *together* reach."""
    now = corosync_conf.read(conf(lab))
    addresses = {
        name: f"10.78.0.{at + 30}" if name in together else f"10.99.{at}.1" for at, name in enumerate(NODES, 1)
    }
    for name, address in addresses.items():
        bits = 24 if name in together else 32
        lab.exec(name, ["ip", "addr", "replace", f"{address}/{bits}", "dev", "eth1"])
    made = with_link(now, 2, addresses)
    for link in {number for node in now.nodes for number, _ in node.addresses}:
        made = without_link(made, link)
    (edit,) = build_edits(now, [("cut everybody off", made)])
    times = derive_timeouts(configured_timers(now))
    return ConfChangePremise("pve01", NODES, (1, 2, 3), digest(conf(lab)), (edit,), times), edit


def play(lab: Lab, *wanted: Step) -> None:
    """Do what steps do on the nodes, and nothing more: from then on there is no workstation.

    The fallback fires as soon as all of them are over for certain: nobody has to prove anything meanwhile.
    """
    for step in wanted:
        for command in step.act:
            if step.id.startswith("arm/"):
                command = rollback_timer.arm_command(command.node, SOON)
            code, out, err = lab.exec(command.node, list(command.argv), stdin=command.stdin, timeout=90)
            assert code == 0, (step.id, command.node, out, err)


def healed(lab: Lab, version: int) -> bool:
    return state(lab) == [(version,) * 3] * 3 and quorate(lab) and left_behind(lab) == []


@pytest.mark.story
def test_the_old_configuration_comes_back_on_all_nodes_when_nobody_is_there_any_more(
    changed: Lab, operator: Operator
) -> None:
    """Also on one whose clock is set back by an hour meanwhile."""
    premise, edit = breaking(changed)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    play(changed, stage, arm, write)
    changed.skew("pve02", -3600.0)
    try:
        assert wait_until(lambda: not quorate(changed), 30)
        assert wait_until(lambda: healed(changed, edit.version + 1), COMES_BACK), (state(changed), left_behind(changed))
    finally:
        changed.skew("pve02", 0.0)


def test_it_comes_back_everywhere_where_one_node_alone_was_cut_off(changed: Lab, operator: Operator) -> None:
    premise, edit = breaking(changed, "pve01", "pve02")
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    play(changed, stage, arm, write)
    reload_the_rest(changed, edit.version)

    assert wait_until(lambda: "Nodes:            2" in text(changed, "pve01", "corosync-quorumtool", "-s"), 30)
    assert wait_until(lambda: healed(changed, edit.version + 1), COMES_BACK), (state(changed), left_behind(changed))


def test_it_comes_back_after_a_reboot(changed: Lab, operator: Operator) -> None:
    premise, edit = breaking(changed)
    stage, arm, write, _cancel = conf_change_steps(premise, accepted=(), guarded=True)

    play(changed, stage, arm, write)
    changed.kill("pve02")
    changed.start("pve02")

    assert wait_until(lambda: healed(changed, edit.version + 1), COMES_BACK), (state(changed), left_behind(changed))


@pytest.mark.parametrize("cancelled", [(), ("pve03",)])
def test_a_fallback_that_finds_the_cluster_whole_changes_nothing(
    changed: Lab, operator: Operator, cancelled: tuple[str, ...]
) -> None:
    before = state(changed)
    now = corosync_conf.read(conf(changed))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    rests_on = ConfChangePremise(
        "pve01", NODES, (1, 2, 3), digest(conf(changed)), (edit,), derive_timeouts(configured_timers(now))
    )
    stage, arm, write, _cancel = conf_change_steps(rests_on, accepted=(), guarded=True)

    play(changed, stage, arm, write)
    for name in cancelled:
        changed.exec(name, list(rollback_timer.cancel_command(name).argv), timeout=60)

    assert wait_until(lambda: left_behind(changed) == [], COMES_BACK)
    assert state(changed) == [(before[0][0] + 1,) * 3] * 3


def test_it_comes_back_everywhere_where_a_link_fails_once_one_node_has_given_its_fallback_up(
    changed: Lab, operator: Operator
) -> None:
    now = corosync_conf.read(conf(changed))
    (edit,) = build_edits(now, [("nothing but the version", now)])
    rests_on = ConfChangePremise(
        "pve01", NODES, (1, 2, 3), digest(conf(changed)), (edit,), derive_timeouts(configured_timers(now))
    )
    stage, arm, write, _cancel = conf_change_steps(rests_on, accepted=(), guarded=True)

    play(changed, stage, arm, write)
    changed.exec("pve03", list(rollback_timer.cancel_command("pve03").argv), timeout=60)
    changed.cut("pve02", link=1)
    try:
        assert wait_until(lambda: healed(changed, edit.version + 1), COMES_BACK), (state(changed), left_behind(changed))
    finally:
        changed.heal("pve02", link=1)
