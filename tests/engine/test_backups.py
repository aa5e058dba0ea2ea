"""What a node keeps of itself before a risky change, and that nothing is begun without it."""

from __future__ import annotations

import hashlib
import json
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.cluster.run import RunState
from pvefleet.core.errors import Refused
from pvefleet.corosync.set_totem import SetTotem
from pvefleet.engine import backups as before_runs
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.backup_on_node import KEPT, keep
from tests.support import join_stage, joining
from tests.support.conf_stage import ConfStage
from tests.support.disk import AUTHORITY, SECRET, STORAGE, fill
from tests.support.queued import python3
from tests.support.scenarios import corosync_refresh_node as refreshing
from tests.support.scenarios import evidence_expected_votes as expecting
from tests.support.scenarios import failover as failing_over
from tests.support.scenarios import joining_create as creating
from tests.support.scenarios import joining_remove_node as removing
from tests.support.scenarios import joining_reset_node as resetting
from tests.support.stage import Process, Stage
from tests.support.world import World

NAME = "20261121-032104-0001"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Path]:
    """A node's root directory, whose pmxcfs has its database open."""
    store = fill(tmp_path)
    yield tmp_path
    store.close()


def backups(node: Path) -> list[str]:
    return sorted(path.name for path in (node / "var/lib/pvefleet/backups").iterdir() if path.is_dir())


def test_it_holds_the_database_its_files_and_the_nodes_own_settings(node: Path) -> None:
    about = keep(NAME, "cluster.set-totem", root=node)

    made = node / "var/lib/pvefleet/backups" / NAME
    assert (made / "etc/pve/storage.cfg").read_bytes() == STORAGE
    assert (made / "etc/pve/nodes/pve01/config").read_bytes() == b""
    assert (made / "etc/corosync/authkey").read_bytes() == SECRET
    assert "cluster.set-totem" in (made / "RESTORE").read_text()
    with closing(sqlite3.connect(made / "config.db")) as database:
        assert database.execute("SELECT data FROM tree WHERE name = 'storage.cfg'").fetchone() == (STORAGE,)
    manifest = json.loads((made / "manifest.json").read_text())
    assert set(manifest["files"]) >= {"config.db", "etc/pve/priv/shadow.cfg", "etc/network/interfaces"}
    assert manifest["database_version"] == about["database_version"] > 0


def test_it_says_which_cluster_it_is_of_and_how_to_tell_before_it_is_restored(node: Path) -> None:
    about = keep(NAME, "cluster.backup", root=node)

    made = node / "var/lib/pvefleet/backups" / NAME
    assert about["fingerprint"] == ":".join(hashlib.sha256(one).hexdigest() for one in (SECRET, AUTHORITY))
    said = (made / "RESTORE").read_text()
    command = next(line for line in said.splitlines() if "sha256sum" in line)
    key = node / "etc/corosync/authkey"
    for content, fits in ((SECRET, True), (b"another cluster's", False)):
        key.chmod(0o600)
        key.write_bytes(content)
        argv = ["/bin/sh", "-c", command.replace("/etc/corosync/authkey", str(key))]
        assert (subprocess.run(argv, capture_output=True, check=False).returncode == 0) is fits


def test_a_node_on_its_own_is_told_by_its_authority(node: Path) -> None:
    (node / "etc/corosync/authkey").unlink()

    keep(NAME, "cluster.backup", root=node)

    said = (node / "var/lib/pvefleet/backups" / NAME / "RESTORE").read_text()
    assert f'echo "{hashlib.sha256(AUTHORITY).hexdigest()}  /etc/pve/pve-root-ca.pem" | sha256sum --check' in said


def test_nobody_else_can_read_it(node: Path) -> None:
    keep(NAME, "cluster.backup", root=node)

    folders = [node / "var/lib/pvefleet", node / "var/lib/pvefleet/backups" / NAME]
    assert [folder.stat().st_mode & 0o777 for folder in folders] == [0o700, 0o700]


def test_the_last_ten_are_kept(node: Path) -> None:
    names = [f"20261121-0321{number:02d}-0001" for number in range(KEPT + 2)]
    for name in names:
        keep(name, "cluster.backup", root=node)

    assert backups(node) == names[2:]


def test_what_is_needed_to_have_a_removed_node_back_outlives_the_changes_after_it(node: Path) -> None:
    names = [f"20261121-0321{number:02d}-0001" for number in range(KEPT + 2)]
    keep(names[0], "cluster.remove", root=node)
    for name in names[1:]:
        keep(name, "cluster.set-totem", root=node)

    assert backups(node) == [names[0], *names[2:]]


def test_a_node_that_is_back_gets_its_own_settings_as_restore_says(node: Path) -> None:
    keep(NAME, "cluster.remove", root=node)
    made = node / "var/lib/pvefleet/backups" / NAME
    (made / "etc/pve/nodes/pve01/config").write_text("acme: domains=pve01.example.com\n")
    cluster = node / "cluster"
    (cluster / "nodes/pve01").mkdir(parents=True)

    said = (made / "RESTORE").read_text()
    commands = said[said.index("  for file in") : said.index("Then, on NAME")]
    commands = commands.replace("NAME", "pve01").replace(" /etc/pve/", f" {cluster}/")
    subprocess.run(["/bin/sh", "-euc", commands], cwd=made, check=True)

    assert (cluster / "nodes/pve01/config").read_text() == "acme: domains=pve01.example.com\n"
    assert [path.name for path in (cluster / "nodes/pve01").iterdir()] == ["config"]


def test_one_that_fails_leaves_nothing_on_a_disk_that_may_be_full(node: Path) -> None:
    (node / "var/lib/pve-cluster").rename(node / "away")
    with pytest.raises(sqlite3.Error):
        keep(NAME, "cluster.backup", root=node)
    assert backups(node) == []


def test_one_that_was_killed_is_none_and_goes(node: Path) -> None:
    (node / f"var/lib/pvefleet/backups/{NAME}.new/etc").mkdir(parents=True)
    keep("20261121-032105-0002", "cluster.backup", root=node)
    assert backups(node) == ["20261121-032105-0002"]


def test_a_nodes_own_python_runs_it_without_anything_of_ours(node: Path) -> None:
    """As on a node, but for the root directory: the program there takes none."""
    text = before_runs.backup_program().replace('Path("/")', f'Path("{node}")')

    done = subprocess.run(
        ["python3", "-ISB", "-", NAME, "cluster.backup"], input=text, text=True, capture_output=True, check=True
    )

    assert json.loads(done.stdout)["name"] == NAME
    assert backups(node) == [NAME]


def with_python(folder: Path, text: str) -> ConfStage:
    """A stage whose nodes' python3 does this."""

    def nothing(_stage: Stage, _name: str, _argv: list[str]) -> None:
        """Whatever is asked changes nothing."""

    stage = ConfStage(folder, World(3), nothing)
    (stage.root / "shims/python3").write_text(f"#!/bin/sh\n{text}\n")
    return stage


def start(stage: ConfStage) -> runs.RunReport:
    process, procedure = stage.process("one"), SetTotem(("token=5000",))
    return runs.start(planning.plan(procedure, process.site().observe(procedure.reads), ()), process.site(), NAME)


@pytest.mark.slow
def test_every_node_keeps_one_named_after_the_run_before_a_change_of_corosync_conf(tmp_path: Path) -> None:
    stage = with_python(tmp_path / "stage", 'echo "backup $3 $4" >>"$STAGE_ASKED"; cat >/dev/null')

    report = start(stage)

    assert [one for one in stage.asked if one[1].startswith("backup")] == [
        (name, f"backup {NAME} cluster.set-totem") for name in ("pve01", "pve02", "pve03")
    ]
    assert any(f"/var/lib/pvefleet/backups/{NAME}" in note for note in report.notes)


PRESENCE: dict[str, tuple[Callable[[Path], Stage], Callable[[Process], runs.RunReport], list[str]]] = {
    "cluster.create": (creating.staged, creating.start, ["pve01", "pve02"]),
    "cluster.join": (
        lambda folder: join_stage.staged(folder, 2, "pve03"),
        lambda process: joining.start(process, "pve03"),
        ["pve01", "pve02", "pve03"],
    ),
    "cluster.remove": (removing.staged, removing.start, ["pve01", "pve02", "pve03"]),
    "cluster.refresh-node": (refreshing.staged, refreshing.start, ["pve01", "pve02", "pve03"]),
    "cluster.reset": (resetting.staged, resetting.start, ["pve01", "pve02", "pve03"]),
}
"""How it is staged and begun, and who keeps a backup."""


@pytest.mark.slow
@pytest.mark.parametrize("name", PRESENCE)
def test_so_does_every_change_of_who_is_in_the_cluster_before_anything_else(tmp_path: Path, name: str) -> None:
    staged, start_it, nodes = PRESENCE[name]
    stage = staged(tmp_path / "stage")
    keeps = '#!/bin/sh\necho "backup $4" >>"$STAGE_ASKED"; cat >/dev/null\n'
    (stage.root / "shims/python3").write_text(keeps)

    start_it(stage.process("one"))

    assert stage.asked[: len(nodes)] == [(node, f"backup {name}") for node in nodes]


EMERGENCIES: dict[str, tuple[Callable[[Path], Stage], Callable[[Process], runs.RunReport]]] = {
    "cluster.expected": (expecting.alone, expecting.start),
    "guest.failover": (failing_over.staged, failing_over.start),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", EMERGENCIES)
def test_an_emergency_does_not_wait_for_one_nor_end_at_a_full_disk(tmp_path: Path, name: str) -> None:
    staged, start_it = EMERGENCIES[name]
    stage = staged(tmp_path / "stage")
    (stage.root / "shims/python3").write_text(python3(full=True))

    assert start_it(stage.process("one")).state is RunState.DONE


def test_without_one_nothing_is_begun(tmp_path: Path) -> None:
    stage = with_python(tmp_path / "stage", 'echo "no backup: No space left on device" >&2; exit 1')

    with pytest.raises(Refused, match="No space left on device"):
        start(stage)

    known = journal_copies.read_runs(stage.process("two").site())
    assert (known.runs, known.leases) == ((), ())
    assert stage.left_behind() == []
