"""The in-memory cluster fails a test that breaks an invariant or runs a command that the cluster does not model."""

from __future__ import annotations

import ast
import re
from pathlib import Path
from symtable import symtable

import pytest

from lab.pve.cfs import CommandError
from tests.support.in_memory.call import UnknownCommand, Violation
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.pools import Volume
from tests.support.in_memory.world import World

DISK = "rpool/data/vm-100-disk-0"
CONFIG = "/etc/pve/nodes/{}/qemu-server/100.conf".format


@pytest.fixture
def stage(tmp_path: Path) -> Stage:
    """Return a cluster in which VM 100 runs on pve02 and has a replica on pve01."""
    stage = Stage(tmp_path)
    stage.world.guest(100, {"pve01": 60})
    return stage


def run_script(stage: Stage, node: str, text: str) -> int:
    return stage.run_script(node, ("/bin/sh", "-c", text), text).exit


@pytest.mark.parametrize("command", ["qm clone 100 200", "pvesh get /cluster/resources", "zpool export rpool"])
def test_command_that_is_not_modeled_is_an_error_also_in_a_script_that_ignores_failures(
    stage: Stage, command: str
) -> None:
    with pytest.raises(UnknownCommand, match=command):
        stage.run("pve02", command)
    with pytest.raises(UnknownCommand, match=command):
        run_script(stage, "pve02", f"{command} || true")


def test_start_of_a_guest_that_runs_on_another_node_breaks_an_invariant(stage: Stage) -> None:
    assert run_script(stage, "pve01", f"mv {CONFIG('pve02')} {CONFIG('pve01')}") == 0

    with pytest.raises(Violation, match="guest 100 was started on pve01 while it was running on pve02"):
        stage.run("pve01", "qm start 100")


def test_guest_of_a_dead_node_may_start_on_another_node(stage: Stage) -> None:
    stage.power_off("pve02")

    assert run_script(stage, "pve01", f"mv {CONFIG('pve02')} {CONFIG('pve01')} && qm start 100") == 0
    assert list(stage.world.nodes_running(100)) == ["pve01"]


def test_replica_may_be_destroyed_but_the_last_copy_of_a_disk_may_not(stage: Stage) -> None:
    stage.run("pve02", "qm stop 100")
    stage.run("pve01", f"zfs destroy -r {DISK}")

    with pytest.raises(Violation, match="the last copy of a disk of guest 100 was destroyed"):
        stage.run("pve02", f"zfs destroy -r {DISK}")


def test_migration_and_replication_of_a_guest_exclude_each_other(stage: Stage) -> None:
    stage.seconds |= {"replication": 100, "migrate": 70}
    stage.run("pve02", "pvesr schedule-now 100-0")
    stage.advance_time(60)

    with pytest.raises(CommandError, match="pve-migrate-100' - got timeout"):
        stage.run("pve02", "qm migrate 100 pve01 --online")
    stage.advance_time(100)
    stage.run("pve02", "pvesr schedule-now 100-0")
    stage.run("pve02", "qm migrate 100 pve01 --online")

    assert stage.world.owner(100) == "pve01"


def test_replication_over_unreplicated_writes_breaks_an_invariant(stage: Stage) -> None:
    stage.world.disks(100, "pve01")[DISK].writes = frozenset({1})
    stage.run("pve02", "pvesr schedule-now 100-0")

    with pytest.raises(Violation, match="unreplicated data of guest 100 was destroyed"):
        stage.advance_time(120)


def leave_old_disk(stage: Stage, name: str, snapshot: str) -> Volume:
    """Give pve01 a volume that VM 100 no longer refers to, and request a run of the job."""
    volume = stage.world.pools.volume("pve01", name)
    volume.writes = frozenset({1})
    stage.world.pools.take_snapshot(volume, snapshot, stage.now)
    stage.run("pve02", "pvesr schedule-now 100-0")
    return volume


@pytest.mark.parametrize(
    ("name", "snapshot", "is_kept"),
    [
        ("vm-100-disk-1", "__replicate_100-0_1__", False),
        ("vm-100-disk-1", "__replicate_100-1_1__", True),
        ("salvage-0-vm-100-disk-1", "__replicate_100-0_1__", True),
    ],
)
def test_replication_deletes_an_unreferenced_volume_of_the_guest_that_has_a_snapshot_of_the_job(
    stage: Stage, name: str, snapshot: str, is_kept: bool
) -> None:
    leave_old_disk(stage, name, snapshot)

    stage.advance_time(120)

    assert (f"rpool/data/{name}" in stage.world.pools.volumes["pve01"]) is is_kept


def test_deletion_of_a_stale_volume_with_unreplicated_writes_breaks_an_invariant(stage: Stage) -> None:
    leave_old_disk(stage, "vm-100-disk-1", "__replicate_100-0_1__").writes |= {2}

    with pytest.raises(Violation, match="unreplicated data of guest 100 was destroyed: rpool/data/vm-100-disk-1"):
        stage.advance_time(120)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        (f"cp {CONFIG('pve02')} {CONFIG('pve01')}", "guest 100 has two configurations"),
        (f"rm {CONFIG('pve02')}", "the configuration of guest 100 was deleted"),
    ],
    ids=["copied", "deleted"],
)
def test_copied_or_deleted_configuration_breaks_an_invariant(stage: Stage, script: str, message: str) -> None:
    with pytest.raises(Violation, match=message):
        run_script(stage, "pve01", script)


def test_without_quorum_a_program_refuses_to_write_and_a_redirection_breaks_an_invariant(stage: Stage) -> None:
    stage.power_off("pve01")
    stage.power_off("pve03")

    with pytest.raises(CommandError, match="Permission denied"):
        stage.run("pve02", "qm set 100 --onboot 0")
    with pytest.raises(Violation, match="pve02 wrote to /etc/pve without quorum"):
        run_script(stage, "pve02", f"echo 'onboot: 0' >>{CONFIG('pve02')}")


def test_subclasses_of_world_override_only_the_constructor() -> None:
    """A scenario configures the state. An override would answer from a state that the programs do not change."""
    texts = [path.read_text() for path in Path(__file__).parents[1].rglob("*.py")]
    members = {name for name in dir(World()) if name != "__init__"}
    bases, overrides = ["World"], set()
    while bases:
        header = re.compile(rf"class (\w+)\([^)]*\b{bases.pop()}\b")
        for text in filter(header.search, texts):
            for node in ast.walk(ast.parse(text)):
                if isinstance(node, ast.ClassDef) and node.name in header.findall(text):
                    bases.append(node.name)
                    (scope, *_) = symtable(ast.unparse(node), node.name, "exec").get_children()
                    defined = {symbol.get_name() for symbol in scope.get_symbols() if symbol.is_assigned()}
                    overrides |= {f"{node.name}.{name}" for name in defined & members}

    assert overrides == set()
