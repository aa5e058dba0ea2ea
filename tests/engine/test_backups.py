"""Tests the configuration backup that each node makes before a risky change, which does not start without it."""

from __future__ import annotations

import hashlib
import json
import sqlite3
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.core.errors import Refused
from pvefleet.engine import journal_copies, planning, runs
from pvefleet.engine.reports.runs import RunState
from pvefleet.features.corosync.set_totem import SetTotem
from pvefleet.features.recovery.backup import before_change as before_runs
from pvefleet.features.recovery.backup.backup_on_node import KEPT, keep
from tests.support import join_stage, joining
from tests.support.conf_stage import make_conf_stage
from tests.support.in_memory.process import Process
from tests.support.in_memory.stage import Stage
from tests.support.node_files import CA_PEM, SECRET, STORAGE_CFG, populate_node_root
from tests.support.plans import facts_for
from tests.support.scenarios import corosync_refresh_node as refreshing
from tests.support.scenarios import evidence_expected_votes as expecting
from tests.support.scenarios import failover as failing_over
from tests.support.scenarios import joining_create as creating
from tests.support.scenarios import joining_remove_node as removing
from tests.support.scenarios import joining_reset_node as resetting

BACKUP = r"^python3 -ISB - (?!\S+/out )"
NAME = "20261121-032104-0001"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Path]:
    """Yield the root directory of a node whose pmxcfs database is open."""
    store = populate_node_root(tmp_path)
    yield tmp_path
    store.close()


def backup_names(node: Path) -> list[str]:
    return sorted(path.name for path in (node / "var/lib/pvefleet/backups").iterdir() if path.is_dir())


def test_node_backup_contains_the_pmxcfs_database_its_files_and_the_node_settings(node: Path) -> None:
    metadata = keep(NAME, "cluster.set-totem", root=node)

    backup = node / "var/lib/pvefleet/backups" / NAME
    assert (backup / "etc/pve/storage.cfg").read_bytes() == STORAGE_CFG
    assert (backup / "etc/pve/nodes/pve01/config").read_bytes() == b""
    assert (backup / "etc/corosync/authkey").read_bytes() == SECRET
    assert "cluster.set-totem" in (backup / "RESTORE").read_text()
    with closing(sqlite3.connect(backup / "config.db")) as database:
        assert database.execute("SELECT data FROM tree WHERE name = 'storage.cfg'").fetchone() == (STORAGE_CFG,)
    manifest = json.loads((backup / "manifest.json").read_text())
    assert set(manifest["files"]) >= {"config.db", "etc/pve/priv/shadow.cfg", "etc/network/interfaces"}
    assert manifest["database_version"] == metadata["database_version"] > 0


def test_node_backup_records_the_cluster_fingerprint_and_a_command_to_verify_it(node: Path) -> None:
    metadata = keep(NAME, "cluster.backup", root=node)

    backup = node / "var/lib/pvefleet/backups" / NAME
    assert metadata["fingerprint"] == ":".join(hashlib.sha256(content).hexdigest() for content in (SECRET, CA_PEM))
    instructions = (backup / "RESTORE").read_text()
    command = next(line for line in instructions.splitlines() if "sha256sum" in line)
    key = node / "etc/corosync/authkey"
    for content, matches in ((SECRET, True), (b"another cluster's", False)):
        key.chmod(0o600)
        key.write_bytes(content)
        argv = ["/bin/sh", "-c", command.replace("/etc/corosync/authkey", str(key))]
        assert (subprocess.run(argv, capture_output=True, check=False).returncode == 0) is matches


def test_backup_of_a_standalone_node_is_verified_by_its_ca_certificate(node: Path) -> None:
    (node / "etc/corosync/authkey").unlink()

    keep(NAME, "cluster.backup", root=node)

    instructions = (node / "var/lib/pvefleet/backups" / NAME / "RESTORE").read_text()
    assert f'echo "{hashlib.sha256(CA_PEM).hexdigest()}  /etc/pve/pve-root-ca.pem" | sha256sum --check' in instructions


def test_node_backup_directories_are_accessible_only_to_their_owner(node: Path) -> None:
    keep(NAME, "cluster.backup", root=node)

    directories = [node / "var/lib/pvefleet", node / "var/lib/pvefleet/backups" / NAME]
    assert [directory.stat().st_mode & 0o777 for directory in directories] == [0o700, 0o700]


def test_only_the_ten_newest_node_backups_are_kept(node: Path) -> None:
    names = [f"20261121-0321{number:02d}-0001" for number in range(KEPT + 2)]
    for name in names:
        keep(name, "cluster.backup", root=node)

    assert backup_names(node) == names[2:]


def test_backup_made_before_a_node_removal_survives_the_pruning_of_old_backups(node: Path) -> None:
    names = [f"20261121-0321{number:02d}-0001" for number in range(KEPT + 2)]
    keep(names[0], "cluster.remove", root=node)
    for name in names[1:]:
        keep(name, "cluster.set-totem", root=node)

    assert backup_names(node) == [names[0], *names[2:]]


def test_restore_instructions_of_a_backup_restore_the_settings_of_a_rejoined_node(node: Path) -> None:
    keep(NAME, "cluster.remove", root=node)
    backup = node / "var/lib/pvefleet/backups" / NAME
    (backup / "etc/pve/nodes/pve01/config").write_text("acme: domains=pve01.example.com\n")
    cluster = node / "cluster"
    (cluster / "nodes/pve01").mkdir(parents=True)

    instructions = (backup / "RESTORE").read_text()
    commands = instructions[instructions.index("  for file in") : instructions.index("Then, on NAME")]
    commands = commands.replace("NAME", "pve01").replace(" /etc/pve/", f" {cluster}/")
    subprocess.run(["/bin/sh", "-euc", commands], cwd=backup, check=True)

    assert (cluster / "nodes/pve01/config").read_text() == "acme: domains=pve01.example.com\n"
    assert [path.name for path in (cluster / "nodes/pve01").iterdir()] == ["config"]


def test_a_failed_node_backup_leaves_no_partial_directory(node: Path) -> None:
    (node / "var/lib/pve-cluster").rename(node / "away")
    with pytest.raises(sqlite3.Error):
        keep(NAME, "cluster.backup", root=node)
    assert backup_names(node) == []


def test_the_next_node_backup_removes_the_partial_directory_of_a_killed_backup(node: Path) -> None:
    (node / f"var/lib/pvefleet/backups/{NAME}.new/etc").mkdir(parents=True)
    keep("20261121-032105-0002", "cluster.backup", root=node)
    assert backup_names(node) == ["20261121-032105-0002"]


def test_the_backup_program_runs_in_an_isolated_python_without_pvefleet(node: Path) -> None:
    """The program runs as on a node, except that its root directory is patched, because it has no option for that."""
    text = before_runs.backup_program().replace('Path("/")', f'Path("{node}")')

    result = subprocess.run(
        ["python3", "-ISB", "-", NAME, "cluster.backup"], input=text, text=True, capture_output=True, check=True
    )

    assert json.loads(result.stdout)["name"] == NAME
    assert backup_names(node) == [NAME]


def record_backups(stage: Stage) -> None:
    """Add each backup, with its name and its reason, to the commands that were run."""
    stage.before(BACKUP, lambda call: stage.commands_run.append((call.name, f"backup {' '.join(call.argv[3:])}")))


def start(stage: Stage) -> runs.RunReport:
    process, procedure = stage.process("one"), SetTotem(("token=5000",))
    return runs.start(
        planning.plan(procedure, facts_for(procedure, process.run_context()), ()), process.run_context(), NAME
    )


@pytest.mark.slow
def test_every_node_makes_a_backup_named_after_the_run_before_corosync_conf_changes(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    record_backups(stage)

    report = start(stage)

    assert [call for call in stage.commands_run if call[1].startswith("backup")] == [
        (name, f"backup {NAME} cluster.set-totem") for name in ("pve01", "pve02", "pve03")
    ]
    assert any(f"/var/lib/pvefleet/backups/{NAME}" in note for note in report.notes)


MEMBERSHIP_CHANGES: dict[str, tuple[Callable[[Path], Stage], Callable[[Process], runs.RunReport], list[str]]] = {
    "cluster.create": (creating.stage_with_standalone_nodes, creating.run_cluster_creation, ["pve01", "pve02"]),
    "cluster.join": (
        lambda directory: join_stage.make_join_stage(directory, 2, "pve03"),
        lambda process: joining.start_join(process, "pve03"),
        ["pve01", "pve02", "pve03"],
    ),
    "cluster.remove": (removing.make_removal_stage, removing.run_removal, ["pve01", "pve02", "pve03"]),
    "cluster.refresh-node": (refreshing.stage_with_outdated_node, refreshing.run_refresh, ["pve01", "pve02", "pve03"]),
    "cluster.reset": (resetting.make_reset_stage, resetting.run_reset, ["pve01", "pve02", "pve03"]),
}
"""For each task: the functions that build its cluster and start its run, and the nodes that make a backup."""


@pytest.mark.slow
@pytest.mark.parametrize("name", MEMBERSHIP_CHANGES)
def test_every_membership_change_backs_up_the_nodes_before_any_other_command(tmp_path: Path, name: str) -> None:
    make_stage, start_run, nodes = MEMBERSHIP_CHANGES[name]
    stage = make_stage(tmp_path / "stage")
    record_backups(stage)

    start_run(stage.process("one"))

    assert [(node, line.split()[::2]) for node, line in stage.commands_run[: len(nodes)]] == [
        (node, ["backup", name]) for node in nodes
    ]


EMERGENCIES: dict[str, tuple[Callable[[Path], Stage], Callable[[Process], runs.RunReport]]] = {
    "cluster.expected": (expecting.stage_with_one_survivor, expecting.run_expected_votes),
    "guest.failover": (failing_over.make_failover_stage, failing_over.run_failover),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", EMERGENCIES)
def test_an_emergency_task_succeeds_although_the_disk_is_too_full_for_a_backup(tmp_path: Path, name: str) -> None:
    make_stage, start_run = EMERGENCIES[name]
    stage = make_stage(tmp_path / "stage")
    stage.fail(BACKUP, "No space left on device", code=1)

    assert start_run(stage.process("one")).state is RunState.DONE


def test_a_change_is_refused_and_leaves_nothing_behind_if_the_node_backup_fails(tmp_path: Path) -> None:
    stage = make_conf_stage(tmp_path / "stage")
    stage.fail(BACKUP, "no backup: No space left on device", code=1)

    with pytest.raises(Refused, match="No space left on device"):
        start(stage)

    known = journal_copies.read_runs(stage.process("two").run_context())
    assert (known.runs, known.leases) == ((), ())
    assert stage.leftover_files() == []
