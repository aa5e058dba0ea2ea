"""Check that every printed command that deletes something comes from a Deletion, and needs the sources of its proof."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from itertools import chain
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from pvefleet.core.advice import native_step
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.observation import Unread
from pvefleet.facts.storage.disk_ages import DISK_AGES
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from pvefleet.facts.storage.volumes import VOLUMES
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES, ZFS
from pvefleet.features.guests.placement import volume_fit
from pvefleet.features.guests.selector import parse
from pvefleet.features.recovery.guest_restore import notes
from pvefleet.features.snapshots.orphans import find_orphans
from pvefleet.features.status.guard_checks import kept_data_findings
from pvefleet.model.advice.deletion import Deletion
from pvefleet.model.verdict import MET, unmet
from tests.support.advice_rules.advice import Advice
from tests.support.advice_rules.deletions import PASTABLE_DELETION, is_deleting, violations
from tests.support.in_memory.world import World, make_storage_world

ROOT = Path(__file__).parents[2]

MAY_SPELL_A_DELETION = {
    # These give the command to a Deletion.
    "features/guests/placement/volume_fit.py",
    "features/recovery/guest_restore/notes.py",
    "features/snapshots/orphan_proof.py",
    "features/snapshots/orphans.py",
    "features/snapshots/volume_orphans.py",
    "features/status/guard_checks.py",
    # These run the command in a step, behind the step's gate.
    "features/failover/prepare_disks.py",
    "features/recovery/guest_restore/trial_program.py",
    "features/replication/steps.py",
    "features/snapshots/node_tasks.py",
    "features/snapshots/rollback.py",
    # This recognizes the native commands that an operator types.
    "cli/guesses/native.py",
    # This recognizes the processes of an import.
    "facts/guests/pending_imports.py",
}


def spelled_texts(tree: ast.AST) -> Iterator[str]:
    """Yield the strings and argv lists of a module, without docstrings. A computed part becomes ``{}``."""
    docstrings = {node.value for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    for node in ast.walk(tree):
        if isinstance(node, ast.Tuple | ast.List):
            yield " ".join(map(_text_of, node.elts)) + " {}"
        elif isinstance(node, ast.Constant | ast.JoinedStr) and node not in docstrings:
            yield _text_of(node)


def _text_of(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(map(_text_of, node.values))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else "{}"


@cache
def product_sources() -> dict[str, str]:
    return {str(path.relative_to(ROOT / "pvefleet")): path.read_text() for path in (ROOT / "pvefleet").rglob("*.py")}


@pytest.mark.slow
def test_no_message_evidence_or_note_spells_out_a_deleting_command() -> None:
    found = {
        name: text
        for name, source in product_sources().items()
        for text in spelled_texts(ast.parse(source))
        if PASTABLE_DELETION.search(text)
    }

    assert {name: text for name, text in found.items() if name not in MAY_SPELL_A_DELETION} == {}
    assert set(found) == MAY_SPELL_A_DELETION


def test_no_fix_in_the_catalogue_deletes_because_it_has_no_facts_for_a_proof() -> None:
    fixes = {kind.code: kind.fix for kind in CATALOGUE}

    assert [violation for code, fix in fixes.items() for violation in violations(Advice(code, fix))] == []


@pytest.mark.parametrize(
    "command",
    [
        "zfs destroy -r tank/made-up",
        "lvremove -y pve/made-up",
        "rbd -p guests --namespace b snap rm made-up@one",
        "true && pct delsnapshot 999 made-up --force 1",
        "rm /etc/pve/nodes/pve09/qemu-server/999.conf",
    ],
)
def test_rule_rejects_a_deleting_command_until_a_deletion_with_proof_has_released_it(command: str) -> None:
    advice = Advice("test", (native_step("Delete it", command, node="pve01"),))

    step = Deletion("pve01", command, "ls", unmet("the pool was not listed")).step("Delete it")
    assert (step.command, len(list(violations(advice)))) == ("ls", 1)
    assert step.text == "Do not delete it yet, because the pool was not listed. Check on pve01"

    assert Deletion("pve01", command, "ls", MET).step("Delete it") == advice.steps[0]
    assert list(violations(advice)) == []


def world_with_leftovers() -> World:
    """Return a cluster with an object for every command that a Deletion can print."""
    world = make_storage_world()
    disks = "scsi0: local-zfs:vm-100-disk-0\nide2: local-zfs:vm-100-cloudinit,media=cdrom\n"
    world.vm(100, "pve01", f"{disks}\n[torn]\n{disks}snaptime: 1\n")
    world.pools.snapshot("vm-100-disk-0", "vzdump", 300, "pve01")
    world.pools.snapshot("vm-9-disk-0", "vzdump", 300, "pve01")
    world.pools.volume("pve01", "vm-100-state-lost")
    world.pools.volume("pve02", "vm-100-cloudinit")
    disks = "scsi0: local-lvm:vm-101-disk-0\nscsi1: ceph:vm-101-disk-1\nscsi2: tree:101/vm-101-disk-2.raw\n"
    world.vm(101, "pve01", f"{disks}scsi3: files:101/vm-101-disk-3.qcow2\n")
    world.storage_contents["pve01"] = {
        ("local-lvm", "lvmthin"): ("vm-101-disk-0", "snap_vm-101-disk-0_vzdump", "vm-101-state-lost"),
        ("ceph", "rbd"): ("vm-101-disk-1", "vm-101-disk-1@__migration__"),
        ("tree", "btrfs"): ("101/vm-101-disk-2", "101/vm-101-disk-2@__migration__"),
        ("files", "dir"): ("101/vm-101-disk-3.qcow2", "101/vm-101-disk-3.qcow2:__migration__"),
    }
    # The proofs concern all configurations, so this guest has nothing to do with the leftovers.
    world.vm(102, "pve03", "memory: 64\n")
    world.vm(104, "pve03", "memory: 64\n", status="running")
    world.pools.volume("pve02", "salvage-1794999700-vm-104-disk-0")
    return world


def orphan_commands(facts: ClusterFacts) -> Iterable[str]:
    return [orphan.command or orphan.inspection for orphan in find_orphans(facts, parse("@all")).orphans]


def obstacle_commands(facts: ClusterFacts) -> Iterator[str]:
    for guest in facts.guests_by_vmid.values():
        snapshots = volume_fit.leftover_snapshots(facts, guest, "vzdump", volume_fit.attached_disks(guest))
        # Without storage.cfg, the search for old images raises, which refuses the plan.
        with suppress(Unread):
            for obstacle in chain(snapshots, volume_fit.old_image_obstacles(facts, guest, "pve02")):
                yield from (step.command for step in obstacle.fix)


def restore_commands(facts: ClusterFacts) -> Iterable[str]:
    guest: Any = SimpleNamespace(vmid=103, label="VM 103", node="pve01", targets=(("local-zfs", "rpool/data"),))
    volumes = ("rpool/data/failed-1-vm-103-disk-0", "nas:103/vm-103-disk-0.qcow2")
    return [notes.leftover_step(facts, guest, volume).command for volume in volumes]


@dataclass(frozen=True)
class Printer:
    """A module that creates a Deletion, the number of deletions that it prints, and the sources of their proofs."""

    commands: Callable[[ClusterFacts], Iterable[str]]
    deletions: int
    sources: tuple[str, ...]

    def deletions_in(self, world: World) -> list[str]:
        facts = world.guest_facts(REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES, LOCAL_VOLUMES, DISK_AGES)
        return list(filter(is_deleting, self.commands(facts)))


CONFIGS = ("guest-configs guest-configs-all", "pmxcfs")
PRINTERS = {
    "features/status/guard_checks.py": Printer(
        lambda facts: [command for finding in kept_data_findings(facts) for command in finding.commands],
        1,
        (*CONFIGS, "guest-processes", "disk-ages"),
    ),
    "features/snapshots/orphan_proof.py": Printer(
        orphan_commands, 9, (*CONFIGS, "replication-storages", "zfs-datasets volumes", "zfs-snapshots volumes")
    ),
    "features/guests/placement/volume_fit.py": Printer(
        obstacle_commands, 3, (*CONFIGS, "guest-tasks", "replication-storages", "zfs-datasets local-volumes")
    ),
    "features/recovery/guest_restore/notes.py": Printer(restore_commands, 2, CONFIGS),
}
"""Each entry of *sources* names the sources that are unread together."""


def test_every_module_that_creates_a_deletion_is_tested_with_unread_sources() -> None:
    assert {name for name, source in product_sources().items() if " Deletion(" in source} == set(PRINTERS)


@pytest.mark.parametrize("printer", PRINTERS.values(), ids=PRINTERS)
def test_no_deletion_is_printed_if_a_source_of_its_proof_is_unread(printer: Printer) -> None:
    assert len(printer.deletions_in(world_with_leftovers())) == printer.deletions

    for sources in printer.sources:
        world = world_with_leftovers()
        for source in sources.split():
            world.override(source, (124, "", ""))
        assert printer.deletions_in(world) == [], sources


@pytest.mark.parametrize("printer", PRINTERS.values(), ids=PRINTERS)
def test_no_deletion_is_printed_if_the_configuration_of_any_guest_is_unparsable(printer: Printer) -> None:
    world = world_with_leftovers()
    world.shared.confs[world.place(102)] = "\0"

    assert printer.deletions_in(world) == []


@pytest.mark.slow
@pytest.mark.parametrize("printer", PRINTERS.values(), ids=PRINTERS)
def test_no_failed_source_makes_a_report_print_another_deletion(printer: Printer) -> None:
    proven = set(printer.deletions_in(world_with_leftovers()))
    sections = (REPLICATION, ZFS, SNAPSHOT_SIZES, VOLUMES, LOCAL_VOLUMES, GUEST_CONFIGS)

    for source in {source.name for section in sections for source in section.sources}:
        for status in (1, 124):
            world = world_with_leftovers()
            world.override(source, (status, "", ""))
            assert set(printer.deletions_in(world)) <= proven, (source, status)
