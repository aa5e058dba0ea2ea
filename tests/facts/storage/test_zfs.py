"""Tests for the ZFS sources, run by a real shell against the lab's emulated ZFS in a temporary directory."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

import pytest

from lab.pve.zfs.store import DATA, VOLUME, Store
from pvefleet.facts.guests import replication
from pvefleet.facts.guests.replication import HeldSnapshot
from pvefleet.facts.observation import ProblemKind, Seen
from pvefleet.facts.replay.older_outputs import current_form
from pvefleet.facts.sources import Answer, Answers, Source
from pvefleet.facts.storage import zfs
from pvefleet.facts.storage.zfs import ZfsFacts

ROOT = Path(__file__).resolve().parents[3]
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


class FakeNode:
    """A node whose ``zfs`` command is a replaceable script."""

    def __init__(self, root: Path) -> None:
        self.store = Store(root / "node")
        self.command = root / "bin" / "zfs"
        self.command.parent.mkdir()
        self.set_zfs_script(COMMAND.format(python=sys.executable, root=str(ROOT), pool=str(root / "node")))

    def set_zfs_script(self, script: str) -> None:
        self.command.write_text(script)
        self.command.chmod(0o755)

    def answers(self, sources: Iterable[Source]) -> Answers:
        path = f"{self.command.parent}:/usr/bin:/bin"
        answers = {}
        for source in sources:
            result = subprocess.run(
                ["/bin/sh", "-c", source.shell], capture_output=True, env={"PATH": path}, check=False
            )
            answers[source.name] = Answer(result.returncode, result.stdout, result.stderr)
        return Answers(answers, 0.0, 0.0)

    def facts(self) -> ZfsFacts:
        return zfs.parse_zfs(self.answers(zfs.SOURCES))

    def held(self) -> Seen[tuple[HeldSnapshot, ...]]:
        """Return the replication snapshots, as the replication section reads them."""
        return replication.parse_replication(
            self.answers(source for source in replication.SOURCES if source.name == "replication-held")
        ).held


@pytest.fixture
def node(tmp_path: Path) -> FakeNode:
    return FakeNode(tmp_path)


@pytest.mark.slow
def test_zfs_facts_have_the_sizes_of_all_datasets_but_only_the_snapshots_of_guest_volumes(node: FakeNode) -> None:
    disk = f"{DATA}/vm-100-disk-0"
    node.store.create(disk, VOLUME, {"volsize": str(4 * GIB), "refreservation": str(4 * GIB)})
    for name in ("base", "__replicate_100-0_1795000000__"):
        node.store.take_snapshot(disk, name)
    node.store.take_snapshot(DATA, "autosnap_2026-11-21_hourly")

    facts = node.facts()

    assert facts.datasets.or_none is not None, facts.datasets.problem
    assert facts.snapshots.or_none is not None, facts.snapshots.problem
    datasets = {dataset.name: dataset for dataset in facts.datasets.value}
    assert (datasets[disk].volume, datasets[disk].volsize) == (True, 4 * GIB)
    assert datasets[disk].used >= 4 * GIB
    assert (datasets[DATA].volume, datasets[DATA].volsize) == (False, None)
    assert datasets[DATA].available > 0
    assert [snapshot.name for snapshot in facts.snapshots.value] == ["base", "__replicate_100-0_1795000000__"]
    assert {snapshot.dataset for snapshot in facts.snapshots.value} == {disk}
    assert len({snapshot.guid for snapshot in facts.snapshots.value}) == 2
    assert node.held().value == (HeldSnapshot(disk, "__replicate_100-0_1795000000__"),)


@pytest.mark.slow
def test_zfs_encryption_is_detected_and_defaults_to_false_in_an_older_recording(node: FakeNode) -> None:
    node.store.create(f"{DATA}/vm-100-disk-0", VOLUME, {"volsize": str(GIB), "encryption": "aes-256-gcm"})
    answers = node.answers(zfs.SOURCES)
    datasets = zfs.parse_zfs(answers).datasets.value
    assert datasets is not None
    assert {dataset.name for dataset in datasets if dataset.encrypted} == {f"{DATA}/vm-100-disk-0"}

    lines = answers.by_name["zfs-datasets"].stdout.decode().splitlines()
    older = "".join("\t".join(line.split("\t")[:7]) + "\n" for line in lines).encode()
    datasets = zfs.parse_zfs(
        Answers({"zfs-datasets": Answer(0, current_form("zfs-datasets", older), b"")}, 0.0, 0.0)
    ).datasets.value
    assert datasets is not None
    assert [dataset.encrypted for dataset in datasets] == [False] * 3


def test_zfs_size_source_reports_guest_snapshots_and_vmstate_volumes(node: FakeNode) -> None:
    disk, memory = f"{DATA}/vm-100-disk-0", f"{DATA}/vm-100-state-base"
    for name in (disk, memory):
        node.store.create(name, VOLUME, {"volsize": str(GIB), "refreservation": str(GIB)})
    node.store.take_snapshot(disk, "base")
    node.store.take_snapshot(DATA, "autosnap_2026-11-21_hourly")

    sizes = zfs.parse_snapshot_sizes(node.answers(zfs.SIZE_SOURCES)).value

    assert sizes is not None
    assert sizes.keys() == {f"{disk}@base", memory}
    assert sizes[memory] >= GIB


@pytest.mark.slow
def test_zfs_snapshot_lists_are_empty_for_a_pool_without_snapshots(node: FakeNode) -> None:
    assert node.facts().snapshots.value == ()
    assert node.held().value == ()


@pytest.mark.parametrize("error", ["The ZFS modules are not loaded.", "/dev/zfs and /proc/self/mounts are required."])
def test_zfs_facts_are_absent_and_not_failed_on_a_node_without_zfs(node: FakeNode, error: str) -> None:
    node.set_zfs_script(f"#!/bin/sh\necho '{error}' >&2\nexit 1\n")
    assert node.facts().datasets.kind is ProblemKind.ABSENT

    node.command.unlink()
    assert node.facts().snapshots.kind is ProblemKind.ABSENT
    assert node.held().kind is ProblemKind.ABSENT


def test_zfs_snapshot_listing_that_fails_midway_is_reported_as_a_failure(node: FakeNode) -> None:
    node.set_zfs_script("#!/bin/sh\nprintf 'rpool/data/vm-100-disk-0@a\\t1\\t2\\t3\\n'\necho 'I/O error' >&2\nexit 1\n")

    facts = node.facts()

    assert (facts.snapshots.or_none, facts.snapshots.kind) == (None, ProblemKind.FAILED)


def test_zfs_snapshot_line_without_a_snapshot_name_is_quoted_in_the_parse_problem() -> None:
    answers = Answers({"replication-held": Answer(0, b"rpool/data/vm-100-disk-0\n", b"")}, 0.0, 0.0)

    problem = replication.parse_replication(answers).held.problem

    assert problem is not None
    assert "expected a snapshot name: 'rpool/data/vm-100-disk-0'" in problem.message
