"""Two hundred guests on four nodes: a snapshot of each in one command, and all of them gone again in another."""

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
from tests.support.changing import Changing, resume
from tests.support.labs import shared
from tests.system.conftest import FIRST_BLOCK, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

EACH = 50
ALL = f"1000-{1000 + 4 * EACH - 1}"
STORAGE = "printf '%s\\n\\t%s\\n\\t%s\\n\\n' 'dir: files' 'path /srv/files' 'content images' >>/etc/pve/storage.cfg"
# Disks of no size, each with an old snapshot inside: what is looked at is how many there are.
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
    """Four nodes with fifty machines each."""

    def start() -> Lab:
        folder = tmp_path_factory.mktemp("crowded")
        lab = Lab.up(folder, nodes=4, guests=0, block=free_block(FIRST_BLOCK), ha=False, tied=True)
        assert lab.exec("pve01", ["sh", "-c", STORAGE])[0] == 0
        for number, name in enumerate(lab.names):
            first = 1000 + number * EACH
            assert lab.exec(name, ["sh", "-c", MAKE, "sh", str(first), str(first + EACH - 1)])[0] == 0
        return lab

    return shared("crowded", start)


@pytest.fixture
def slowly(crowded: Lab) -> Iterator[None]:
    """Each snapshot takes half a second."""
    for name in crowded.names:
        crowded.exec(name, ["sh", "-c", "echo '{\"qmsnapshot\": 0.5}' >/etc/pvelab/durations.json"])
    yield
    for name in crowded.names:
        crowded.exec(name, ["rm", "/etc/pvelab/durations.json"])


@pytest.mark.usefixtures("slowly")
@pytest.mark.parametrize("how", ["interrupted", "paused"])
def test_stopped_only_those_that_are_being_taken_go_on_and_resumed_every_guest_has_one(
    crowded: Lab, tmp_path: Path, how: str
) -> None:
    operator = Operator(crowded.hosts_toml)

    def taken() -> int:
        rows = operator.fab("snapshot.list", "--json").document["guests"]
        return sum((one["name"], one["snapstate"]) == (how, "") for row in rows for one in row["snapshots"])

    first = Changing(crowded.hosts_toml, tmp_path / "one", "snapshot.create", ALL, how, "--yes")
    run = first.until_waiting("create/")["run"]
    if how == "paused":
        assert operator.fab("run.pause", run).exit == 0
    else:
        first.process.send_signal(signal.SIGINT)
    code, _, err = first.end()
    assert code == (ExitCode.STOPPED_MIDWAY if how == "paused" else ExitCode.INTERRUPTED), err
    for name in crowded.names:
        assert crowded.exec(name, watch_queue(name).argv)[0] == 0

    assert 0 < taken() < 3 * EACH
    code, _, err = resume(crowded.hosts_toml, tmp_path / "two", run)
    assert code == 0, err
    assert taken() == 4 * EACH
    assert operator.fab("snapshot.delete", ALL, how, "--yes").exit == 0


def test_in_one_create_and_one_prune(crowded: Lab, tmp_path: Path) -> None:
    operator = Operator(crowded.hosts_toml)

    def change(*argv: str) -> int:
        """Run a change to its end; how many steps it has done, which must be all."""
        code, lines, err = Changing(crowded.hosts_toml, tmp_path, *argv, "--yes").end()
        assert code == 0, (lines[-1], err)
        assert {step["phase"] for step in lines[-1]["steps"]} == {"done"}
        return len(lines[-1]["steps"])

    def left() -> Counter[tuple[str, str]]:
        """How often there is which snapshot, with what is being done to it, and which lock."""
        rows = operator.fab("snapshot.list", "--json").document["guests"]
        snapshots = [(one["name"], one["snapstate"]) for row in rows for one in row["snapshots"]]
        return Counter([*snapshots, *(("lock", row["lock"]) for row in rows if row["lock"])])

    assert left() == {("old", ""): 4 * EACH}
    assert change("snapshot.create", ALL, "new") == 4 * EACH
    assert left() == {("old", ""): 4 * EACH, ("new", ""): 4 * EACH}
    assert change("snapshot.prune", ALL, "--match", "*", "--older-than", "1d", "--apply") == 4 * EACH
    assert left() == {("new", ""): 4 * EACH}
