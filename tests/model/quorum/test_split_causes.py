"""When responding nodes are split, status finds the cause, and every related finding advises its repair."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.advice import fix_text
from pvefleet.core.errors import ExitCode, UnreachableReason
from pvefleet.engine import planning
from pvefleet.facts.isolation import follow_up_request
from pvefleet.facts.quorum import split_probe
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.guest_power.procedures import StartGuests
from pvefleet.features.runbooks.list_show_print_command import list_runbooks
from pvefleet.features.status.check_command import run_checks
from pvefleet.features.status.command import cluster_status
from pvefleet.features.status.report import StatusReport
from pvefleet.model.advice.last_line import last_line
from tests.support.drain_stage import make_empty_world
from tests.support.fixes import fix_problem
from tests.support.fleets import fleet_of
from tests.support.host_network import ENABLED, link, rename_nics, set_firewall
from tests.support.in_memory.world import World
from tests.support.pasting import refusals_for_command
from tests.support.plans import facts_for
from tests.support.scenarios.guests_on_pve02 import world_with_guests_on_pve02

Fault = Callable[[World], object]
RESTART = "systemctl reset-failed corosync; systemctl restart corosync"
DECRYPT_ERROR = "[KNET  ] rx: Unable to decrypt packet from 10.77.0.1:5405 (size 96)!"


def answer(world: World, node: str, source: str, text: str) -> None:
    world[node].overrides[source] = (0, text, "")


def pings(world: World, replies: str) -> None:
    answer(world, "pve02", "link-pings", f"10.77.0.1 {replies}\n10.78.0.1 {replies}\n")


def split(count: int = 3) -> World:
    """Return a cluster in which pve02 responds, but is alone in its partition."""
    world = World(count)
    world["pve02"].partition = 1
    for node in world.nodes.values():
        nics = [
            link(f"eth{number}", f"10.{77 + number}.0.{node.nodeid}")
            | {"address": f"bc:24:11:00:0{number}:0{node.nodeid}"}
            for number in (0, 1)
        ]
        answer(world, node.name, "interfaces", json.dumps(nics))
        answer(world, node.name, "authkey-times", "1000.000\n2000.000\n")
    pings(world, "all")
    return world


def new_key(world: World, node: str = "pve02") -> None:
    answer(world, node, "authkey", f"{'b' * 64}  /etc/corosync/authkey\n")
    answer(world, node, "authkey-times", "1500.000\n2000.000\n")
    answer(world, node, "corosync-errors", f"{DECRYPT_ERROR}\n" * 5)


def unloaded_key(world: World) -> None:
    answer(world, "pve02", "authkey-times", "2500.000\n2000.000\n")


def old_conf(world: World) -> None:
    node = world["pve02"]
    node.config_version = node.file_version = node.record_version = 2


def wrong_neighbours(world: World) -> None:
    entries = (f"10.{77 + number}.0.2 dev eth{number} lladdr 02:00:00:00:99:01 PERMANENT \n" for number in (0, 1))
    answer(world, "pve01", "link-neighbours", "".join(entries))
    pings(world, "none")


def unplugged_switch(world: World) -> None:
    answer(world, "pve02", "link-neighbours", "10.77.0.1 dev eth0 FAILED \n10.78.0.1 dev eth1 INCOMPLETE \n")
    pings(world, "none")


def duplicate_address(world: World) -> None:
    answer(world, "pve02", "link-neighbours", "10.77.0.1 dev eth0 lladdr 02:00:00:00:99:01 router REACHABLE \n")


def small_mtu(world: World) -> None:
    answer(world, "pve02", "links", str(world.answer("pve02", "links")[1]).replace("disconnected", "connected"))
    pings(world, "small")


def firewall(world: World) -> None:
    set_firewall(world, f"{ENABLED}[RULES]\nIN DROP -p udp\nOUT DROP -p udp\n")


def status(world: World) -> StatusReport:
    return cluster_status(fleet_of(world))


@pytest.mark.parametrize("count", [2, 3])
@pytest.mark.parametrize(
    ("fault", "cause", "advice"),
    [
        (new_key, "pve02 has a different corosync authkey than pve01", "root@10.77.0.1:/etc/corosync/authkey"),
        (unloaded_key, "corosync on pve02 was not restarted", f"on pve02: {RESTART}"),
        (old_conf, "pve02 has version 2 of corosync.conf", "pve02"),
        (
            wrong_neighbours,
            "pve01 has static neighbour (ARP) entries",
            "on pve01: ip neigh del 10.77.0.2 dev eth0; ip neigh del 10.78.0.2 dev eth1",
        ),
        (unplugged_switch, "pve02 gets no ARP or ping reply from pve01", "Repair the cable"),
        (lambda world: pings(world, "none"), "no reply to corosync packets or pings", "Repair the cable"),
        (duplicate_address, "another host answers for 10.77.0.1", "Remove 10.77.0.1 from the other host"),
        (small_mtu, "loses large packets", "the same MTU"),
        (firewall, "firewall", "runbook.run firewall-lockout --set node=pve01"),
        (lambda world: None, "pings pass from pve02 to pve01", "UDP ports 5405 to 5412"),
        (lambda world: answer(world, "pve02", "link-pings", ""), "does not join", "journalctl -u corosync"),
    ],
)
def test_status_names_the_cause_of_a_split_and_advises_its_repair(
    count: int, fault: Fault, cause: str, advice: str
) -> None:
    world = split(count)
    fault(world)

    findings = status(world).findings

    about_split = [finding for finding in findings if finding.code.startswith(("QUO", "CFG"))]
    assert all(
        any(line.startswith("cause: ") and cause in line for line in finding.evidence) for finding in about_split
    )
    assert len({finding.fix for finding in about_split}) == 1
    assert advice in about_split[0].fix or advice in fix_text(last_line(findings))
    assert findings[0].commands[0] in fix_text(last_line(findings))
    assert "cluster.expected" not in about_split[0].fix
    assert fix_problem(about_split[0]) == ""
    assert refusals_for_command(world, about_split[0].commands[0]) == ()


def test_status_quotes_the_errors_of_corosync_once() -> None:
    world = split()
    new_key(world)

    assert sum("Unable to decrypt" in line for line in status(world).findings[0].evidence) == 1


@pytest.mark.parametrize(("count", "restart"), [(2, RESTART), (3, "fab cluster.refresh-node pve02")])
def test_fix_for_different_authkeys_works_on_a_node_outside_the_membership(count: int, restart: str) -> None:
    world = split(count)
    new_key(world)

    (finding,) = (finding for finding in run_checks(fleet_of(world))[1].findings if finding.code == "CFG-E-0008")
    del world["pve02"].overrides["authkey"]

    assert finding.fix.startswith("Copy the authkey from pve01, on pve02")
    assert finding.commands[1:] == (restart,)
    assert refusals_for_command(world, restart) == ()


def test_status_advises_copying_the_older_authkey_in_a_split_two_node_cluster() -> None:
    world = split(2)
    new_key(world, "pve01")

    assert status(world).findings[0].fix.startswith("Copy the authkey from pve02, on pve01")


def test_status_does_not_advise_copying_an_authkey_that_the_quorate_nodes_have_not_loaded() -> None:
    world = split()
    for node in ("pve01", "pve03"):
        new_key(world, node)
        answer(world, node, "authkey-times", "2500.000\n2000.000\n")

    (finding,) = status(world).findings

    assert finding.commands == ("corosync-cfgtool -s; journalctl -u corosync -n 50",)
    assert "the authkey file was changed after corosync had started on pve01, pve03" in finding.evidence


def test_status_does_not_advise_copying_the_authkey_to_a_node_of_another_cluster() -> None:
    world = split()
    new_key(world)
    world["pve02"].authority = "d" * 64

    assert status(world).findings[0].fix.startswith("Correct hosts.toml")


def test_status_advises_repairing_the_network_before_copying_the_authkey() -> None:
    world = split()
    new_key(world)
    unplugged_switch(world)

    assert "Repair the cable" in fix_text(last_line(status(world).findings))


def test_split_finding_has_the_same_fix_as_the_finding_of_the_isolated_node() -> None:
    world = World()
    rename_nics(world)

    assert len({finding.fix for finding in status(world).findings}) == 1


@pytest.mark.parametrize(
    ("fault", "command"),
    [
        (old_conf, "fab cluster.refresh-node pve02"),
        (new_key, "cp --backup=numbered /etc/corosync/authkey /root/; scp "),
    ],
)
def test_status_advises_replacing_a_wrong_conf_or_authkey_before_starting_corosync(fault: Fault, command: str) -> None:
    world = split()
    fault(world)
    world["pve02"].corosync = "stopped"

    (finding,) = status(world).findings

    assert finding.code == "COR-E-0001"
    assert finding.commands[0].startswith(command)


@pytest.mark.parametrize("version", ["500\n", "unreadable"])
def test_status_advises_cluster_compare_before_a_node_rejoins_that_may_overwrite_etc_pve(version: str) -> None:
    world = split()
    new_key(world)
    answer(world, "pve02", "database-version", version)

    assert fix_text(last_line(status(world).findings)) == "fab cluster.compare"


def test_two_quorate_partitions_are_not_advised_to_reconnect() -> None:
    world = split()
    wrong_neighbours(world)
    world.expected = 1

    critical = [finding for finding in status(world).findings if "-E-" in finding.code]

    assert [finding.code for finding in critical] == ["QUO-E-0006", "QUO-E-0002"]
    assert {finding.commands for finding in critical} == {("fab runbook.show split-brain --set node=pve02",)}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "fault", "offered"),
    [
        (3, new_key, []),
        (2, wrong_neighbours, []),
        (2, lambda world: setattr(world["pve02"], "corosync", "stopped"), ["corosync-will-not-start"]),
        (2, lambda world: world.kill("pve02"), ["lost-quorum-two-nodes"]),
        (3, lambda world: setattr(world, "expected", 1), ["split-brain"]),
    ],
)
def test_only_runbooks_whose_symptoms_apply_are_offered(count: int, fault: Fault, offered: list[str]) -> None:
    world = split(count)
    fault(world)

    assert [row.name for row in list_runbooks(fleet_of(world), "en").runbooks if row.fits] == offered


def refuses_login(world: World) -> None:
    world["pve02"].unreachable = UnreachableReason.AUTH_REJECTED


@pytest.mark.parametrize(
    ("fault", "advice"),
    [
        (lambda world: None, "corosync-cfgtool -s"),
        (lambda world: setattr(world["pve02"], "corosync", "stopped"), "systemctl start corosync"),
        (lambda world: setattr(world["pve02"], "uptime", 20.0), "fab cluster.status"),
        (refuses_login, "systemctl start pve-cluster"),
        (lambda world: world.kill("pve02"), "If the missing nodes are confirmed down and cannot be started, lower"),
    ],
)
def test_status_advises_forced_quorum_only_if_the_missing_node_is_unresponsive(fault: Fault, advice: str) -> None:
    world = split(2)
    fault(world)

    step = fix_text(last_line(status(world).findings))

    assert advice in step
    assert ("cluster.expected" in step) == (world["pve02"].unreachable is UnreachableReason.TIMEOUT)


@pytest.mark.parametrize(("is_dead", "command"), [(False, "fab cluster.status"), (True, "fab cluster.expected 1")])
def test_refused_guest_start_advises_forced_quorum_only_if_the_missing_node_is_unresponsive(
    is_dead: bool, command: str
) -> None:
    world = make_empty_world()
    world.vm(100, "pve01", status="stopped")
    world.kill("pve03")
    world["pve02"].partition = 1
    if is_dead:
        world.kill("pve02")
    start = StartGuests("100")

    plan = planning.plan(start, facts_for(start, world), ()).report

    assert [finding.commands for finding in plan.findings if finding.code == "GST-E-0041"] == [(command,)]
    assert plan.next_command == command


def test_no_follow_up_poll_is_made_unless_a_responding_member_is_absent() -> None:
    world = World()
    assert follow_up_request(world.facts(), has_network=False)[0] == []
    world.add_standalone_node("pve04")
    world.kill("pve03")
    assert follow_up_request(world.facts(), has_network=False)[0] == []


def test_corosync_quorumtool_timeout_on_a_member_is_only_a_warning() -> None:
    world = world_with_guests_on_pve02()
    before = set(status(world).findings)
    world["pve02"].delays["quorum"] = 9

    report = status(world)

    assert [(finding.code, finding.subject) for finding in report.findings if finding not in before] == [
        ("OUT-W-0002", "pve02")
    ]
    assert report.exit_code is ExitCode.WARNING
    assert [row.state for row in report.nodes] == ["online"] * 3


def test_corosync_quorumtool_timeout_on_a_node_outside_the_membership_is_critical() -> None:
    world = split()
    world["pve02"].delays["quorum"] = 9

    assert status(world).exit_code is ExitCode.CRITICAL


def test_split_probe_pings_each_address_and_returns_only_the_requested_neighbour_entries(tmp_path: Path) -> None:
    programs = {
        "ping": 'case "$*" in *.0.1 | *.0.2) ;; *) exit 1 ;; esac; case "$*" in *-s*.0.2) exit 1 ;; esac',
        "ip": "echo '10.77.0.1 dev eth0 FAILED'; echo '10.77.0.10 dev eth0 lladdr 02:00:00:00:00:01 STALE'",
        "getent": "exit 2",
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    for name in ("grep", "cut"):
        (tmp_path / name).symlink_to(f"/usr/bin/{name}")
    sources = split_probe.probe_sources(["10.77.0.1", "10.77.0.2", "10.77.0.3"], ["10.77.0.1"])[:2]
    outputs = {
        source.name: subprocess.check_output(["/bin/sh", "-c", source.shell], env={"PATH": str(tmp_path)})
        for source in sources
    }

    probe = split_probe.parse_probe(Answers({name: Answer(0, out, b"") for name, out in outputs.items()}, 0, 0))

    assert probe is not None
    assert probe.pings == {"10.77.0.1": "all", "10.77.0.2": "small", "10.77.0.3": "none"}
    assert probe.neighbours == (split_probe.NeighbourEntry("10.77.0.1", "eth0", "", "FAILED"),)
