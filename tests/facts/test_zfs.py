"""What a node's script reads of its pools: the real shell text, on the lab's ZFS below a folder of ours."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

from lab.pve.zfs.store import DATA, VOLUME, Store
from pvefleet.facts import replication, zfs
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.replication import HeldSnapshot
from pvefleet.facts.sources import Answer, Answers, Source
from pvefleet.facts.zfs import ZfsFacts

ROOT = Path(__file__).resolve().parents[2]
GIB = 2**30
COMMAND = """\
#!{python}
import sys
from pathlib import Path
sys.path.insert(0, {root!r})
from lab.pve.zfs import main
from lab.pve.zfs.store import Store
sys.exit(main.run(Store(Path({pool!r})), sys.argv[1:]))
"""


class Machine:
    """A machine whose ``zfs`` is whatever a script says."""

    def __init__(self, root: Path) -> None:
        self.store = Store(root / "node")
        self.command = root / "bin" / "zfs"
        self.command.parent.mkdir()
        self.says(COMMAND.format(python=sys.executable, root=str(ROOT), pool=str(root / "node")))

    def says(self, script: str) -> None:
        self.command.write_text(script)
        self.command.chmod(0o755)

    def answers(self, sources: Iterable[Source]) -> Answers:
        path = f"{self.command.parent}:/usr/bin:/bin"
        found = {}
        for one in sources:
            done = subprocess.run(["/bin/sh", "-c", one.shell], capture_output=True, env={"PATH": path}, check=False)
            found[one.name] = Answer(done.returncode, done.stdout, done.stderr)
        return Answers(found, 0.0, 0.0)

    def facts(self) -> ZfsFacts:
        return zfs.parse_zfs(self.answers(zfs.SOURCES))

    def held(self) -> Seen[tuple[HeldSnapshot, ...]]:
        """What the section of replication reads of the pools."""
        return replication.held_snapshots(
            self.answers(one for one in replication.SOURCES if one.name == "replication-held")
        )


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    return Machine(tmp_path)


def test_datasets_have_their_sizes_and_only_guests_volumes_have_their_snapshots(machine: Machine) -> None:
    disk = f"{DATA}/vm-100-disk-0"
    machine.store.create(disk, VOLUME, {"volsize": str(4 * GIB), "refreservation": str(4 * GIB)})
    for name in ("base", "__replicate_100-0_1795000000__"):
        machine.store.take_snapshot(disk, name)
    machine.store.take_snapshot(DATA, "autosnap_2026-11-21_hourly")

    facts = machine.facts()

    assert facts.datasets.value is not None, facts.datasets.problem
    assert facts.snapshots.value is not None, facts.snapshots.problem
    found = {one.name: one for one in facts.datasets.value}
    assert (found[disk].volume, found[disk].volsize) == (True, 4 * GIB)
    assert found[disk].used >= 4 * GIB
    assert (found[DATA].volume, found[DATA].volsize) == (False, None)
    assert found[DATA].available > 0
    assert [one.name for one in facts.snapshots.value] == ["base", "__replicate_100-0_1795000000__"]
    assert {one.dataset for one in facts.snapshots.value} == {disk}
    assert len({one.guid for one in facts.snapshots.value}) == 2
    assert machine.held().value == (HeldSnapshot(disk, "__replicate_100-0_1795000000__"),)


def test_an_encrypted_dataset_is_known_and_an_older_recording_does_without(machine: Machine) -> None:
    machine.store.create(f"{DATA}/vm-100-disk-0", VOLUME, {"volsize": str(GIB), "encryption": "aes-256-gcm"})
    answers = machine.answers(zfs.SOURCES)
    found = zfs.parse_zfs(answers).datasets.value
    assert found is not None
    assert {one.name for one in found if one.encrypted} == {f"{DATA}/vm-100-disk-0"}

    lines = answers.by_name["zfs-datasets"].stdout.decode().splitlines()
    older = "".join("\t".join(line.split("\t")[:7]) + "\n" for line in lines).encode()
    found = zfs.parse_zfs(Answers({"zfs-datasets": Answer(0, older, b"")}, 0.0, 0.0)).datasets.value
    assert found is not None
    assert [one.encrypted for one in found] == [False] * 3


def test_what_snapshots_and_saved_memory_take(machine: Machine) -> None:
    disk, memory = f"{DATA}/vm-100-disk-0", f"{DATA}/vm-100-state-base"
    for name in (disk, memory):
        machine.store.create(name, VOLUME, {"volsize": str(GIB), "refreservation": str(GIB)})
    machine.store.take_snapshot(disk, "base")
    machine.store.take_snapshot(DATA, "autosnap_2026-11-21_hourly")

    found = zfs.parse_snapshot_sizes(machine.answers(zfs.SIZE_SOURCES)).value

    assert found is not None
    assert found.keys() == {f"{disk}@base", memory}
    assert found[memory] >= GIB


def test_a_pool_without_snapshots_has_none(machine: Machine) -> None:
    assert machine.facts().snapshots.value == ()
    assert machine.held().value == ()


@pytest.mark.parametrize("said", ["The ZFS modules are not loaded.", "/dev/zfs and /proc/self/mounts are required."])
def test_a_machine_without_zfs_is_no_problem_of_its_own(machine: Machine, said: str) -> None:
    machine.says(f"#!/bin/sh\necho '{said}' >&2\nexit 1\n")
    assert machine.facts().datasets.kind is ProblemKind.ABSENT

    machine.command.unlink()
    assert machine.facts().snapshots.kind is ProblemKind.ABSENT
    assert machine.held().kind is ProblemKind.ABSENT


def test_a_list_that_broke_off_is_not_a_pool_without_snapshots(machine: Machine) -> None:
    machine.says("#!/bin/sh\nprintf 'rpool/data/vm-100-disk-0@a\\t1\\t2\\t3\\n'\necho 'I/O error' >&2\nexit 1\n")

    facts = machine.facts()

    assert (facts.snapshots.value, facts.snapshots.kind) == (None, ProblemKind.FAILED)


def test_what_is_no_snapshot_is_named_and_no_traceback() -> None:
    answers = Answers({"replication-held": Answer(0, b"rpool/data/vm-100-disk-0\n", b"")}, 0.0, 0.0)

    problem = replication.held_snapshots(answers).problem

    assert problem is not None
    assert "expected a snapshot name: 'rpool/data/vm-100-disk-0'" in problem.message
