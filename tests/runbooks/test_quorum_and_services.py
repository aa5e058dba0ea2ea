"""The branches of the runbooks for quorum, corosync, certificates and the web interface."""

from __future__ import annotations

import re
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from pvefleet.runbooks.filled import Condition, FilledStep
from pvefleet.runbooks.list_show_print_command import show_runbook
from tests.support.device import Device
from tests.support.drain_stage import inhabited, with_ceph
from tests.support.fleets import fleet_of
from tests.support.world import World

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
        ran = subprocess.run(["sh", "-c", local], cwd=self.root, env=environment, capture_output=True, check=False)
        return ran.returncode == 0

    def meets(self, conditions: tuple[Condition, ...], words: str = "") -> bool:
        lines = [condition.test.line for condition in conditions if words in condition.words]
        assert lines
        return all(map(self.succeeds, lines))


@pytest.fixture
def node(tmp_path: Path) -> Node:
    (tmp_path / "root").mkdir()
    return Node(tmp_path)


def steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return show_runbook(fleet_of(world), name, settings=settings, language="en").runbook.steps


def titled(found: tuple[FilledStep, ...], start: str) -> FilledStep:
    return next(step for step in found if step.title.startswith(start))


def split(count: int, *minority: str) -> World:
    world = inhabited(count)
    for name in minority:
        world[name].part = 1
    return world


@pytest.mark.parametrize("name", LOST_QUORUM)
def test_a_returning_node_boots_afresh_and_pve_guests_is_left_alone(name: str) -> None:
    discard = titled(steps(inhabited(), name, "node=pve01"), "Discard")

    # A stop of pve-guests is refused, and after a kill the unit no longer shuts the guests down.
    assert "pve-guests" not in repr(discard.native)
    assert discard.native[-1].line.endswith("poweroff")


@pytest.mark.parametrize("name", [*LOST_QUORUM, "split-brain"])
@pytest.mark.parametrize(("host", "pmxcfs_runs"), [("pve02", False), ("pve02", True), ("pve01", False)])
def test_the_database_is_moved_only_on_the_right_node_and_without_pmxcfs(
    node: Node, name: str, host: str, *, pmxcfs_runs: bool
) -> None:
    database = node.file("var/lib/pve-cluster/config.db")
    node.program("hostname", host)
    node.program("pgrep", status=int(not pmxcfs_runs))
    discard = titled(steps(inhabited(), name, "node=pve02" if name == "split-brain" else "node=pve01"), "Discard")

    node.succeeds(next(command.line for command in discard.native if " mv " in command.line))

    assert database.exists() is (host != "pve02" or pmxcfs_runs)


@pytest.mark.parametrize("name", LOST_QUORUM)
def test_ceph_without_quorum_is_reported_before_quorum_is_forced(node: Node, name: str) -> None:
    found = steps(with_ceph(), name, "node=pve01")
    ceph = titled(found, "Restore the quorum of the Ceph monitors")

    assert int(ceph.id) < int(titled(found, "Decide").id)
    assert "ceph-no-quorum" in ceph.human
    for status in (0, 1, 124):
        node.program("ceph", status=status)
        assert node.meets(ceph.when) is bool(status)
    assert "Ceph" not in repr(steps(inhabited(), name, "node=pve01"))


def test_the_isolated_side_cannot_power_off_the_side_with_quorum() -> None:
    first = steps(split(3, "pve03"), "lost-quorum", "node=pve03")[0]

    assert [condition.words for condition in first.before] == [
        f"{name} has no quorum" for name in ("pve03", "pve01", "pve02")
    ]


def test_only_the_votes_of_the_missing_nodes_are_subtracted() -> None:
    world = inhabited(4)
    world.kill("pve03")
    world.kill("pve04")

    found = steps(world, "lost-quorum", "node=pve01")

    assert [step.title for step in found if step.title.startswith("Power off")] == [
        "Power off pve03",
        "Power off pve04",
    ]
    assert [command.line for command in titled(found, "Lower").native] == ["pvecm expected 2"]
    assert [command.line for command in titled(found, "Restore expected").native] == ["corosync-cfgtool -R"]


@pytest.mark.parametrize(("state", "allowed"), [("Connected", False), ("Connect failed", True), ("stopped", True)])
def test_no_node_is_powered_off_while_the_qdevice_is_connected(node: Node, state: str, *, allowed: bool) -> None:
    status, output, error = Device(states={"pve01": state}).answer("lab", "pve01", 1, [1, 2], [1])
    node.program("corosync-qdevice-tool", output + error, status)

    found = steps(inhabited(2), "lost-quorum-qdevice", "node=pve01")

    decision = titled(found, "Decide")
    assert titled(found, "Power off").follows == decision.id
    assert node.meets(decision.before) is allowed


def test_a_split_brain_stops_the_guests_before_anything_else_is_changed_or_saved() -> None:
    listing, stop, *later = steps(split(3, "pve03"), "split-brain", "node=pve03")

    assert listing.ours == (("guest.list",),)
    assert "qm stop" in stop.human
    assert "shared storage" in later[-1].human
    assert "guest-from-backup" in later[-1].human


def test_ha_stops_on_the_whole_discarded_side_before_the_first_corosync() -> None:
    found = steps(split(5, "pve04", "pve05"), "split-brain", "node=pve04")

    stops = [(command.node, command.line.partition("systemctl stop ")[2]) for step in found for command in step.native]

    assert [stop for stop in stops if stop[1]] == [
        (name, units) for units in ("pve-ha-lrm", "pve-ha-crm", "pve-cluster corosync") for name in ("pve04", "pve05")
    ]


def test_the_kept_side_is_never_represented_by_a_discarded_node() -> None:
    discard = titled(steps(split(3, "pve03"), "split-brain", "node=pve01"), "Discard")

    assert {command.node for command in discard.native} == {"pve01", "pve02"}
    assert discard.before[0].words == "pve03 has quorum"


@pytest.mark.parametrize("obstacle", ["", "qm", "pct", "watchdog"])
def test_a_node_keeps_its_database_while_a_guest_or_its_watchdog_is_active(node: Node, obstacle: str) -> None:
    for program in ("qm", "pct"):
        node.program(program, f"100 {'running' if obstacle == program else 'stopped'}\n")
    node.file("run/watchdog-mux.active" if obstacle == "watchdog" else "run/watchdog-mux.sock")

    idle = titled(steps(inhabited(), "split-brain", "node=pve03"), "Confirm that pve03 is idle")

    assert node.meets(idle.before) is not bool(obstacle)


@pytest.mark.parametrize("user", ["", "etc/hosts", "etc/pve/ceph.conf", "socket"])
def test_an_old_link_address_is_kept_while_anything_uses_it(node: Node, user: str) -> None:
    found = steps(inhabited(), "change-corosync-addresses", "link=0", NEW_ADDRESSES)
    removal = titled(found, "Remove the old address of pve01")
    old = removal.human.split()[1]
    node.file("etc/hosts", f"{old}1 another-host\n")
    node.program("ss", f"LISTEN 0 512 {old if user == 'socket' else '0.0.0.0'}:6800\n")
    if "/" in user:
        node.file(user, f"{old} pve01\n")

    assert node.meets(removal.when) is not bool(user)


def test_link_0_is_not_changed_while_a_qdevice_needs_it(node: Node) -> None:
    world = inhabited()
    world.device = Device()
    node.program("pvecm", "Quorate:          Yes\nFlags:            Quorate Qdevice\n")

    assert not node.meets(steps(world, "change-corosync-addresses", "link=0", NEW_ADDRESSES)[0].before)
    assert "QDevice" not in steps(world, "change-corosync-addresses", "link=1", NEW_ADDRESSES)[0].title


@pytest.mark.parametrize("setting", ["", 'LISTEN_IP="192.0.2.1"', 'DENY_FROM="all"'])
def test_a_restricted_pveproxy_is_not_tested_on_the_loopback_address(node: Node, setting: str) -> None:
    node.file("etc/default/pveproxy", f"{setting}\n")
    node.program("ss", "LISTEN 0 4096 192.0.2.1:8006 0.0.0.0:*\n")

    *_, restart, handshake = steps(inhabited(), "web-interface-down", "node=pve01")

    assert node.meets(restart.after)
    assert node.meets(handshake.when) is not bool(setting)


def make_pair(node: Node, certificate: str, key: str, state: str) -> None:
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


@pytest.mark.parametrize(
    ("state", "removed"), [("good", False), ("wrong key", True), ("damaged", True), ("no key", False)]
)
def test_only_an_unusable_custom_certificate_is_removed(node: Node, state: str, *, removed: bool) -> None:
    # Without the key file, pveproxy ignores the certificate, or TLS_KEY_FILE names its key.
    make_pair(node, "etc/pve/local/pveproxy-ssl.pem", "etc/pve/local/pveproxy-ssl.key", state)

    removal = titled(steps(inhabited(), "web-interface-down", "node=pve01"), "Remove")

    assert node.meets(removal.when) is removed
    if state != "no key":
        assert node.succeeds(removal.native[0].line) is removed


@pytest.mark.parametrize("state", ["good", "wrong key", "damaged", "no key"])
def test_no_certificate_is_renewed_without_the_key_of_the_ca(node: Node, state: str) -> None:
    make_pair(node, "etc/pve/pve-root-ca.pem", "etc/pve/priv/pve-root-ca.key", state)

    found = steps(inhabited(), "certificates")

    assert node.meets(titled(found, "Renew").before) is (state == "good")
    assert node.meets(titled(found, "Renew").when), "the node certificate is missing"
    assert node.meets(titled(found, "Create").when), "the CA expires in 30 days, or is damaged"


@pytest.mark.parametrize(("listed", "allowed"), [("pve03", True), ("pve03-new", False)])
def test_corosync_is_not_started_on_a_removed_node(node: Node, listed: str, *, allowed: bool) -> None:
    node.file("etc/pve/corosync.conf", f"    name: pve01\n    name: {listed}\n")

    first = steps(inhabited(), "corosync-will-not-start", "node=pve03")[0]

    assert node.meets(first.before, "belongs to the cluster") is allowed


def test_corosync_is_repaired_on_two_nodes_although_the_peer_has_no_quorum() -> None:
    found = steps(inhabited(2), "corosync-will-not-start", "node=pve02")

    assert "pve01 has quorum" not in [condition.words for step in found for condition in step.before]
    assert not titled(found, "Copy corosync.conf").ours


def test_ha_is_disarmed_while_the_network_configuration_is_edited() -> None:
    found = steps(inhabited(), "change-corosync-addresses", "link=1", NEW_ADDRESSES)

    edits = [int(step.id) for step in found if "ifreload" in step.human]

    assert int(titled(found, "Disarm HA").id) < min(edits) < max(edits) < int(titled(found, "Arm HA").id)
