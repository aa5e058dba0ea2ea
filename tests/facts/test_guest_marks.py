"""Locks and snapshots of a node's own guests: the fragments run for real, over folders made up for it."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from pvefleet.facts import cluster, guest_marks
from pvefleet.facts.base import BASE, QUORUM
from pvefleet.facts.detached import TASKS
from pvefleet.facts.guest_configs import GUEST_CONFIGS
from pvefleet.facts.guest_marks import GUEST_MARKS, GuestMarks
from pvefleet.facts.ha import HA
from pvefleet.facts.replication import STATE
from pvefleet.facts.sources import Answer, Answers
from tests.support.guest_world import GuestWorld
from tests.support.waiting import HANGS

LOCKED = """\
#before the update
lock: snapshot
memory: 2048
name: web01
parent: first

[first]
memory: 1024
name: web01
snaptime: 1795000000

[second]
memory: 2048
parent: first
snapstate: prepare
snaptime: 1795000100
vmstate: local:100/vm-100-state-second.raw
"""


@pytest.fixture
def node(tmp_path: Path) -> Path:
    for name in ("qemu-server", "lxc"):
        (tmp_path / "local" / name).mkdir(parents=True)
    return tmp_path


def marks(node: Path) -> GuestMarks:
    found = {}
    for source in guest_marks.SOURCES:
        shell = source.shell.replace("/etc/pve/local", str(node / "local")).replace(STATE, str(node / "state"))
        done = subprocess.run(["/bin/sh", "-c", shell], capture_output=True, check=False, timeout=HANGS)
        found[source.name] = Answer(done.returncode, done.stdout, done.stderr)
    return guest_marks.parse_guest_marks(Answers(found, 0.0, 0.0))


def test_a_guest_is_known_by_its_lock_and_its_snapshots(node: Path) -> None:
    (node / "local/qemu-server/100.conf").write_text(LOCKED)
    (node / "local/lxc/200.conf").write_text("hostname: bare\n")
    (node / "local/lxc/200.conf.tmp.77").write_text("hostname: half\n")

    guests = marks(node).guests.value

    assert guests is not None
    by_vmid = {guest.vmid: guest for guest in guests}
    assert by_vmid.keys() == {100, 200}
    conf = by_vmid[100].conf
    assert conf is not None
    assert (by_vmid[100].type, conf.get("lock"), conf.get("memory")) == ("qemu", "snapshot", None)
    assert [(one.name, one.get("snapstate"), one.vmstate) for one in conf.snapshots] == [
        ("first", None, False),
        ("second", "prepare", True),
    ]


def test_a_node_without_guests_has_none(node: Path) -> None:
    assert marks(node).guests.value == ()


def test_a_guest_is_replicated_as_long_as_the_process_lives_that_the_state_names(node: Path) -> None:
    assert marks(node).syncing.value == frozenset()
    ticks = int(Path(f"/proc/{os.getpid()}/stat").read_text().rpartition(")")[2].split()[19])
    job = {"last_sync": 1, "last_try": 1, "last_iteration": 1, "fail_count": 0}
    runs, died = job | {"pid": os.getpid(), "ptime": ticks}, job | {"pid": os.getpid(), "ptime": ticks - 1}
    state = {"100": {"local/pve02": runs}, "101": {"local/pve02": died}, "102": {"local/pve02": job}}
    (node / "state").write_text(json.dumps(state))

    assert marks(node).syncing.value == frozenset({100})


def test_read_alone_it_does_without_what_every_command_reads() -> None:
    assert cluster.script_for_sections(GUEST_MARKS, TASKS).sections == {GUEST_MARKS, TASKS}
    assert BASE in cluster.script_for_sections(GUEST_MARKS, HA).sections
    assert BASE in cluster.script_for_sections(TASKS).sections


def test_what_changes_guests_asks_corosync_for_quorum_alone() -> None:
    asked = cluster.script_for_sections(QUORUM, GUEST_CONFIGS)

    assert asked.sections == {QUORUM, GUEST_CONFIGS}
    assert "corosync-quorumtool" in asked.script
    assert "corosync-c" not in asked.script
    assert "corosync-cfgtool" in cluster.script_for_sections(GUEST_CONFIGS).script

    world = GuestWorld(2)
    world.vm(100, "pve01", "lock: backup\n")
    (one, two) = world.facts(GUEST_MARKS).nodes

    assert one.pmxcfs.value is not None
    assert one.machine.value is None
    assert one.marks is not None
    assert two.marks is not None
    assert [guest.vmid for guest in one.marks.guests.value or ()] == [100]
    assert two.marks.guests.value == ()
