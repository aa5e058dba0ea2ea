"""Tests for the sources that read the locks and snapshots of a node's guests, run on temporary directories."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path

import pytest

from parsers import guest_conf
from pvefleet.facts import cluster
from pvefleet.facts.base import BASE, NO_BASE, QUORUM
from pvefleet.facts.guests import marks as guest_marks
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.marks import GUEST_MARKS, GuestMarks
from pvefleet.facts.guests.replication import STATE
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.runs.detached import TASKS
from pvefleet.facts.sources import Answer, Answers
from pvefleet.model.guests.identity import identity_of
from tests.support.in_memory.world import World
from tests.support.waiting import HANG_TIMEOUT_SECONDS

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


def read_marks(node: Path) -> GuestMarks:
    answers = {}
    for source in guest_marks.SOURCES:
        shell = source.shell.replace("/etc/pve/local", str(node / "local")).replace(STATE, str(node / "state"))
        result = subprocess.run(
            ["/bin/sh", "-c", shell], capture_output=True, check=False, timeout=HANG_TIMEOUT_SECONDS
        )
        answers[source.name] = Answer(result.returncode, result.stdout, result.stderr)
    return guest_marks.parse_guest_marks(Answers(answers, 0.0, 0.0))


def test_guest_marks_contain_the_lock_and_snapshots_but_not_the_hardware_options(node: Path) -> None:
    (node / "local/qemu-server/100.conf").write_text(LOCKED)
    (node / "local/lxc/200.conf").write_text("hostname: bare\n")
    (node / "local/lxc/200.conf.tmp.77").write_text("hostname: half\n")

    guests = read_marks(node).guests.value

    assert guests is not None
    by_vmid = {guest.vmid: guest for guest in guests}
    assert by_vmid.keys() == {100, 200}
    conf = by_vmid[100].conf
    assert conf is not None
    assert (by_vmid[100].type, conf.get("lock"), conf.get("memory")) == ("qemu", "snapshot", None)
    assert [(snapshot.name, snapshot.get("snapstate"), snapshot.vmstate) for snapshot in conf.snapshots] == [
        ("first", None, False),
        ("second", "prepare", True),
    ]


def test_guest_marks_identify_a_guest_and_its_snapshots_as_the_complete_file_does(node: Path) -> None:
    identity = "meta: ctime=1700000000\nnet0: virtio=BC:24:11:00:00:01\nsmbios1: uuid=aa11\n"
    text = identity + LOCKED.replace("[first]\n", f"[first]\n#Keep for the audit\n{identity.replace('aa11', 'bb22')}")
    (node / "local/qemu-server/100.conf").write_text(text)

    (guest,) = read_marks(node).guests.value

    assert identity_of("qemu", guest.conf) == identity_of("qemu", guest_conf.read(text))
    first = guest.conf.snapshots[0]
    assert (first.snaptime, first.description.strip(), first.get("smbios1")) == (1795000000, "keep", None)


def test_guest_marks_are_empty_on_a_node_without_guests(node: Path) -> None:
    assert read_marks(node).guests.value == ()


def test_guest_counts_as_syncing_only_while_the_process_in_its_replication_state_runs(node: Path) -> None:
    assert read_marks(node).syncing.value == frozenset()
    ticks = int(Path(f"/proc/{os.getpid()}/stat").read_text().rpartition(")")[2].split()[19])
    job = {"last_sync": 1, "last_try": 1, "last_iteration": 1, "fail_count": 0}
    running, died = job | {"pid": os.getpid(), "ptime": ticks}, job | {"pid": os.getpid(), "ptime": ticks - 1}
    state = {"100": {"local/pve02": running}, "101": {"local/pve02": died}, "102": {"local/pve02": job}}
    (node / "state").write_text(json.dumps(state))

    assert read_marks(node).syncing.value == frozenset({100})


def test_poll_of_only_guest_marks_and_tasks_omits_the_base_section_on_request() -> None:
    assert cluster.script_for_sections(NO_BASE, GUEST_MARKS, TASKS).sections == {NO_BASE, GUEST_MARKS, TASKS}
    assert BASE in cluster.script_for_sections(NO_BASE, GUEST_MARKS, HA).sections
    assert BASE in cluster.script_for_sections(GUEST_MARKS, TASKS).sections


def test_quorum_section_replaces_the_base_section_and_runs_only_corosync_quorumtool() -> None:
    request = cluster.script_for_sections(QUORUM, GUEST_CONFIGS)

    assert request.sections == {QUORUM, GUEST_CONFIGS}
    assert "corosync-quorumtool" in request.script
    assert "corosync-c" not in request.script
    assert "corosync-cfgtool" in cluster.script_for_sections(GUEST_CONFIGS).script

    world = World(2)
    world.vm(100, "pve01", "lock: backup\n")
    (first, second) = world.facts(NO_BASE, GUEST_MARKS).nodes

    assert first.pmxcfs.or_none is not None
    assert first.machine.or_none is None
    assert first.has(GUEST_MARKS)
    assert second.has(GUEST_MARKS)
    assert [guest.vmid for guest in first[GUEST_MARKS].guests.value or ()] == [100]
    assert second[GUEST_MARKS].guests.value == ()
