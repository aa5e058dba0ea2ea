"""Tests that one command creates or removes a snapshot of each of 200 guests on four nodes."""

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.core.errors import ExitCode
from pvefleet.engine.detached import watch_queue
from tests.support.fab_process import FabProcess, resume
from tests.support.labs import shared_lab
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

GUESTS_PER_NODE = 50
ALL = f"1000-{1000 + 4 * GUESTS_PER_NODE - 1}"
STORAGE = "printf '%s\\n\\t%s\\n\\t%s\\n\\n' 'dir: files' 'path /srv/files' 'content images' >>/etc/pve/storage.cfg"
# Create empty disks with one old snapshot each. Only the number of guests matters in these tests.
MAKE = """\
for id in $(seq "$1" "$2"); do
  dir=/srv/files/images/$id disk=vm-$id-disk-0.qcow2
  mkdir -p "$dir" && : >"$dir/$disk" && : >"$dir/.$disk@old"
  options="memory: 64\\nname: many$id\\nscsi0: files:$id/$disk,size=1G\\n"
  printf "parent: old\\n$options\\n[old]\\n${options}snaptime: 1700000000\\n" >"/etc/pve/local/qemu-server/$id.conf"
done
"""


@pytest.fixture
def crowded(tmp_path_factory: pytest.TempPathFactory) -> Lab:
    """A cluster of four nodes with 50 VMs each."""

    def start() -> Lab:
        directory = tmp_path_factory.mktemp("crowded")
        lab = Lab.up(directory, nodes=4, guests=0, block=free_block(FIRST_BLOCK), ha=False, tied=True)
        assert lab.exec("pve01", ["sh", "-c", STORAGE])[0] == 0
        for number, name in enumerate(lab.names):
            first = 1000 + number * GUESTS_PER_NODE
            assert lab.exec(name, ["sh", "-c", MAKE, "sh", str(first), str(first + GUESTS_PER_NODE - 1)])[0] == 0
        return lab

    return shared_lab("crowded", start)


@pytest.fixture
def slow_snapshots(crowded: Lab) -> Iterator[None]:
    """Make each snapshot take half a second."""
    for name in crowded.names:
        crowded.exec(name, ["sh", "-c", "echo '{\"qmsnapshot\": 0.5}' >/etc/pvelab/durations.json"])
    yield
    for name in crowded.names:
        crowded.exec(name, ["rm", "/etc/pvelab/durations.json"])


@pytest.mark.usefixtures("slow_snapshots")
@pytest.mark.parametrize("how", ["interrupted", "paused"])
def test_stopped_bulk_snapshot_starts_no_further_guests_and_resume_completes_all(
    crowded: Lab, tmp_path: Path, how: str
) -> None:
    operator = Operator(crowded.hosts_toml)

    def taken() -> int:
        rows = operator.fab("snapshot.list", "--json").document["guests"]
        return sum(
            (snapshot["name"], snapshot["snapstate"]) == (how, "") for row in rows for snapshot in row["snapshots"]
        )

    first = FabProcess(crowded.hosts_toml, tmp_path / "one", "snapshot.create", ALL, how, "--yes")
    run = first.until_waiting("create/")["run"]
    if how == "paused":
        assert operator.fab("run.pause", run).exit == 0
    else:
        first.process.send_signal(signal.SIGINT)
    code, _, err = first.end()
    assert code == (ExitCode.STOPPED_MIDWAY if how == "paused" else ExitCode.INTERRUPTED), err
    for name in crowded.names:
        assert crowded.exec(name, watch_queue(name).argv)[0] == 0

    assert 0 < taken() < 3 * GUESTS_PER_NODE
    code, _, err = resume(crowded.hosts_toml, tmp_path / "two", run)
    assert code == 0, err
    assert taken() == 4 * GUESTS_PER_NODE
    operator.change(tmp_path / "two", "snapshot.delete", ALL, how)


def test_one_create_and_one_prune_command_each_process_all_200_guests(crowded: Lab, tmp_path: Path) -> None:
    operator = Operator(crowded.hosts_toml)

    def change(*argv: str) -> int:
        """Run a change, assert that all its steps are done, and return their number."""
        code, lines, err = FabProcess(crowded.hosts_toml, tmp_path, *argv, "--yes").end()
        assert code == 0, (lines[-1], err)
        assert {step["phase"] for step in lines[-1]["steps"]} == {"done"}
        return len(lines[-1]["steps"])

    def count_snapshots() -> Counter[tuple[str, str]]:
        """Count the snapshots by name and snapstate, and the guest locks by type."""
        rows = operator.fab("snapshot.list", "--json").document["guests"]
        snapshots = [(snapshot["name"], snapshot["snapstate"]) for row in rows for snapshot in row["snapshots"]]
        return Counter([*snapshots, *(("lock", row["lock"]) for row in rows if row["lock"])])

    assert count_snapshots() == {("old", ""): 4 * GUESTS_PER_NODE}
    assert change("snapshot.create", ALL, "new") == 4 * GUESTS_PER_NODE
    assert count_snapshots() == {("old", ""): 4 * GUESTS_PER_NODE, ("new", ""): 4 * GUESTS_PER_NODE}
    assert change("snapshot.prune", ALL, "--match", "*", "--older-than", "1d", "--apply") == 4 * GUESTS_PER_NODE
    assert count_snapshots() == {("new", ""): 4 * GUESTS_PER_NODE}
