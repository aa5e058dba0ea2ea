"""Test the branches of the runbooks for quorum, corosync, certificates and the web interface."""

from __future__ import annotations

import re
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.list_show_print_command import show_runbook
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World

LOST_QUORUM = ["lost-quorum", "lost-quorum-two-nodes", "lost-quorum-qdevice"]
NEW_ADDRESSES = "addresses=10.9.0.1,10.9.0.2,10.9.0.3"


@dataclass
class Node:
    """A shell with stand-in programs, whose /etc, /var/lib, /run and /root are below *root*."""

    root: Path

    def file(self, name: str, text: str = "") -> Path:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def program(self, name: str, output: str = "", status: int = 0) -> None:
        self.file(f"bin/{name}", f"#!/bin/sh\nprintf %s {shlex.quote(output)}\nexit {status}\n").chmod(0o755)

    def succeeds(self, line: str) -> bool:
        local = re.sub(r"(?<=[ =>])/(etc|var/lib|run|root)\b", rf"{self.root}/\1", line)
        environment = {"PATH": f"{self.root}/bin:/usr/bin:/bin"}
        result = subprocess.run(["sh", "-c", local], cwd=self.root, env=environment, capture_output=True, check=False)
        return result.returncode == 0

    def meets(self, conditions: tuple[Condition, ...], label: str = "") -> bool:
        lines = [condition.test.line for condition in conditions if label in condition.words]
        assert lines
        return all(map(self.succeeds, lines))


@pytest.fixture
def node(tmp_path: Path) -> Node:
    (tmp_path / "root").mkdir()
    return Node(tmp_path)


def steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), name, settings=settings, language="en").runbook.steps


def step_titled(runbook_steps: tuple[FilledStep, ...], start: str) -> FilledStep:
    return next(step for step in runbook_steps if step.title.startswith(start))


def partitioned_cluster(count: int, *minority: str) -> World:
    world = make_drain_world(count)
    for name in minority:
        world[name].partition = 1
    return world


@pytest.mark.parametrize("name", LOST_QUORUM)
def test_lost_quorum_runbooks_power_off_a_returning_node_without_stopping_pve_guests(name: str) -> None:
    discard = step_titled(steps(make_drain_world(), name, "node=pve01"), "Discard")

    # A stop of pve-guests is refused, and after a kill the unit no longer shuts the guests down.
    assert "pve-guests" not in repr(discard.native)
    assert discard.native[-1].line.endswith("poweroff")


@pytest.mark.parametrize("name", [*LOST_QUORUM, "split-brain"])
@pytest.mark.parametrize(("host", "pmxcfs_runs"), [("pve02", False), ("pve02", True), ("pve01", False)])
def test_quorum_runbooks_move_config_db_only_on_the_intended_node_and_with_pmxcfs_stopped(
    node: Node, name: str, host: str, *, pmxcfs_runs: bool
) -> None:
    database = node.file("var/lib/pve-cluster/config.db")
    node.program("hostname", host)
    node.program("pgrep", status=int(not pmxcfs_runs))
    discard = step_titled(
        steps(make_drain_world(), name, "node=pve02" if name == "split-brain" else "node=pve01"), "Discard"
    )

    node.succeeds(next(command.line for command in discard.native if " mv " in command.line))

    assert database.exists() is (host != "pve02" or pmxcfs_runs)


@pytest.mark.slow
@pytest.mark.parametrize("name", LOST_QUORUM)
def test_lost_quorum_runbooks_check_the_ceph_monitor_quorum_before_forcing_corosync_quorum(
    node: Node, name: str
) -> None:
    runbook_steps = steps(make_ceph_world(), name, "node=pve01")
    ceph = step_titled(runbook_steps, "Restore the quorum of the Ceph monitors")

    assert int(ceph.id) < int(step_titled(runbook_steps, "Decide").id)
    assert "ceph-no-quorum" in ceph.human
    for status in (0, 1, 124):
        node.program("ceph", status=status)
        assert node.meets(ceph.when) is bool(status)
    assert "Ceph" not in repr(steps(make_drain_world(), name, "node=pve01"))


def test_lost_quorum_runbook_requires_that_no_node_has_quorum_before_any_power_off() -> None:
    first = steps(partitioned_cluster(3, "pve03"), "lost-quorum", "node=pve03")[0]

    assert [condition.words for condition in first.before] == [
        f"{name} has no quorum" for name in ("pve03", "pve01", "pve02")
    ]


def test_lost_quorum_runbook_lowers_expected_votes_only_by_the_votes_of_the_missing_nodes() -> None:
    world = make_drain_world(4)
    world.kill("pve03")
    world.kill("pve04")

    runbook_steps = steps(world, "lost-quorum", "node=pve01")

    assert [step.title for step in runbook_steps if step.title.startswith("Power off")] == [
        "Power off pve03",
        "Power off pve04",
    ]
    assert [command.line for command in step_titled(runbook_steps, "Lower").native] == ["pvecm expected 2"]
    assert [command.line for command in step_titled(runbook_steps, "Restore expected").native] == [
        "corosync-cfgtool -R"
    ]


@pytest.mark.parametrize(("state", "allowed"), [("Connected", False), ("Connect failed", True), ("stopped", True)])
def test_lost_quorum_runbook_powers_off_no_node_while_the_qdevice_is_connected(
    node: Node, state: str, *, allowed: bool
) -> None:
    status, output, error = QDeviceModel(states={"pve01": state}).answer("lab", "pve01", 1, [1, 2], [1])
    node.program("corosync-qdevice-tool", output + error, status)

    runbook_steps = steps(make_drain_world(2), "lost-quorum-qdevice", "node=pve01")

    decision = step_titled(runbook_steps, "Decide")
    assert step_titled(runbook_steps, "Power off").follows == decision.id
    assert node.meets(decision.before) is allowed


def test_split_brain_runbook_stops_the_guests_before_it_changes_or_saves_anything_else() -> None:
    listing, stop, *later = steps(partitioned_cluster(3, "pve03"), "split-brain", "node=pve03")

    assert listing.pvefleet == (("guest.list",),)
    assert "qm stop" in stop.human
    assert "shared storage" in later[-1].human
    assert "guest-from-backup" in later[-1].human


@pytest.mark.slow
def test_split_brain_runbook_stops_ha_on_all_discarded_nodes_before_it_stops_corosync() -> None:
    runbook_steps = steps(partitioned_cluster(5, "pve04", "pve05"), "split-brain", "node=pve04")

    stops = [
        (command.node, command.line.partition("systemctl stop ")[2])
        for step in runbook_steps
        for command in step.native
    ]

    assert [stop for stop in stops if stop[1]] == [
        (name, units) for units in ("pve-ha-lrm", "pve-ha-crm", "pve-cluster corosync") for name in ("pve04", "pve05")
    ]


def test_split_brain_runbook_checks_quorum_on_a_node_outside_the_discarded_partition() -> None:
    discard = step_titled(steps(partitioned_cluster(3, "pve03"), "split-brain", "node=pve01"), "Discard")

    assert {command.node for command in discard.native} == {"pve01", "pve02"}
    assert discard.before[0].words == "pve03 has quorum"


@pytest.mark.parametrize("obstacle", ["", "qm", "pct", "watchdog"])
def test_split_brain_runbook_does_not_discard_a_node_with_a_running_guest_or_active_watchdog(
    node: Node, obstacle: str
) -> None:
    for program in ("qm", "pct"):
        node.program(program, f"100 {'running' if obstacle == program else 'stopped'}\n")
    node.file("run/watchdog-mux.active" if obstacle == "watchdog" else "run/watchdog-mux.sock")

    idle = step_titled(steps(make_drain_world(), "split-brain", "node=pve03"), "Confirm that pve03 is idle")

    assert node.meets(idle.before) is not bool(obstacle)


@pytest.mark.parametrize("user", ["", "etc/hosts", "etc/pve/ceph.conf", "socket"])
def test_corosync_address_runbook_keeps_an_old_address_that_a_file_or_socket_still_uses(node: Node, user: str) -> None:
    runbook_steps = steps(make_drain_world(), "change-corosync-addresses", "link=0", NEW_ADDRESSES)
    removal = step_titled(runbook_steps, "Remove the old address of pve01")
    old = removal.human.split()[1]
    node.file("etc/hosts", f"{old}1 another-host\n")
    node.program("ss", f"LISTEN 0 512 {old if user == 'socket' else '0.0.0.0'}:6800\n")
    if "/" in user:
        node.file(user, f"{old} pve01\n")

    assert node.meets(removal.when) is not bool(user)


@pytest.mark.slow
def test_corosync_address_runbook_refuses_to_change_link_0_while_a_qdevice_is_configured(node: Node) -> None:
    world = make_drain_world()
    world.device = QDeviceModel()
    node.program("pvecm", "Quorate:          Yes\nFlags:            Quorate Qdevice\n")

    assert not node.meets(steps(world, "change-corosync-addresses", "link=0", NEW_ADDRESSES)[0].before)
    assert "QDevice" not in steps(world, "change-corosync-addresses", "link=1", NEW_ADDRESSES)[0].title


@pytest.mark.parametrize("setting", ["", 'LISTEN_IP="192.0.2.1"', 'DENY_FROM="all"'])
def test_web_interface_runbook_skips_the_loopback_test_if_pveproxy_access_is_restricted(
    node: Node, setting: str
) -> None:
    node.file("etc/default/pveproxy", f"{setting}\n")
    node.program("ss", "LISTEN 0 4096 192.0.2.1:8006 0.0.0.0:*\n")

    *_, restart, handshake = steps(make_drain_world(), "web-interface-down", "node=pve01")

    assert node.meets(restart.after)
    assert node.meets(handshake.when) is not bool(setting)


def make_key_pair(node: Node, certificate: str, key: str, state: str) -> None:
    paths = node.file(certificate), node.file(key)
    curve = "ec -pkeyopt ec_paramgen_curve:P-256"
    assert node.succeeds(f"openssl req -x509 -nodes -subj /CN=x -newkey {curve} -out {certificate} -keyout {key}")
    if state == "wrong key":
        assert node.succeeds(f"openssl genpkey -algorithm {curve} -out {key}")
    elif state == "damaged":
        for path in paths:
            path.write_text("damaged")
    elif state == "no key":
        paths[1].unlink()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("state", "removed"), [("good", False), ("wrong key", True), ("damaged", True), ("no key", False)]
)
def test_web_interface_runbook_removes_a_custom_certificate_only_if_it_is_unusable(
    node: Node, state: str, *, removed: bool
) -> None:
    # Without the key file, pveproxy ignores the certificate, or TLS_KEY_FILE names its key.
    make_key_pair(node, "etc/pve/local/pveproxy-ssl.pem", "etc/pve/local/pveproxy-ssl.key", state)

    removal = step_titled(steps(make_drain_world(), "web-interface-down", "node=pve01"), "Remove")

    assert node.meets(removal.when) is removed
    if state != "no key":
        assert node.succeeds(removal.native[0].line) is removed


@pytest.mark.slow
@pytest.mark.parametrize("state", ["good", "wrong key", "damaged", "no key"])
def test_certificates_runbook_renews_node_certificates_only_if_the_ca_key_is_valid(node: Node, state: str) -> None:
    make_key_pair(node, "etc/pve/pve-root-ca.pem", "etc/pve/priv/pve-root-ca.key", state)

    runbook_steps = steps(make_drain_world(), "certificates")

    assert node.meets(step_titled(runbook_steps, "Renew").before) is (state == "good")
    assert node.meets(step_titled(runbook_steps, "Renew").when), "the node certificate is missing"
    assert node.meets(step_titled(runbook_steps, "Create").when), "the CA expires in 30 days, or is damaged"


@pytest.mark.parametrize(("listed", "allowed"), [("pve03", True), ("pve03-new", False)])
def test_corosync_start_failure_runbook_stops_for_a_node_that_was_removed_from_the_nodelist(
    node: Node, listed: str, *, allowed: bool
) -> None:
    node.file("etc/pve/corosync.conf", f"    name: pve01\n    name: {listed}\n")

    first = steps(make_drain_world(), "corosync-will-not-start", "node=pve03")[0]

    assert node.meets(first.before, "belongs to the cluster") is allowed


def test_corosync_start_failure_runbook_does_not_require_a_quorate_peer_in_a_two_node_cluster() -> None:
    runbook_steps = steps(make_drain_world(2), "corosync-will-not-start", "node=pve02")

    assert "pve01 has quorum" not in [condition.words for step in runbook_steps for condition in step.before]
    assert not step_titled(runbook_steps, "Copy corosync.conf").pvefleet


def test_corosync_address_runbook_keeps_ha_disarmed_while_the_network_is_reconfigured() -> None:
    runbook_steps = steps(make_drain_world(), "change-corosync-addresses", "link=1", NEW_ADDRESSES)

    edits = [int(step.id) for step in runbook_steps if "ifreload" in step.human]

    assert (
        int(step_titled(runbook_steps, "Disarm HA").id)
        < min(edits)
        < max(edits)
        < int(step_titled(runbook_steps, "Arm HA").id)
    )
