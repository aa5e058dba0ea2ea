"""Compare the emulated lvs, vgs, rbd and qemu-img with captures of the real programs."""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest

from lab.pve import copies, lvs, qemu_img, rbd, storage, vgs
from tests.support.storage_captures import storage_capture

PROGRAMS = {"lvs": lvs.main, "vgs": vgs.main, "rbd": rbd.main, "qemu-img": qemu_img.main}
STORAGES = """\
lvmthin: thin
\tvgname pve
\tthinpool data

rbd: tenant
\tpool vm
\tnamespace tenant

dir: local
\tpath {root}/var/lib/vz
"""
SNAPSHOTS = {
    "thin:vm-100-disk-0": ("one",),
    "thin:vm-101-disk-0": ("one", "before-upgrade"),
    "tenant:vm-200-disk-0": ("one", "before-upgrade", "ram", "stray"),
    "local:100/vm-100-disk-0.qcow2": ("one", "before-the-upgrade-to-release-9-of-2027", "one more"),
    "local:100/vm-100-disk-1.qcow2": (),
}
THICK_GIB = {
    "pve/root": 4,
    "san/vm-100-disk-0.qcow2": 4,
    "san/snap_vm-100-disk-0_before-upgrade.qcow2": 4,
    "san/vm-1001-disk-1": 8,
}
CASES = {
    "lvs": ("pools-thin", "pools-thick", "pools-empty", "pools-missing-group"),
    "vgs": ("thick", "missing-group"),
    "rbd": ("namespace", "external", "empty", "missing-namespace", "missing-pool"),
    "qemu-img": ("snapshots", "no-snapshots", "missing-file"),
}
_VARYING = re.compile(r'("(?:id":"(?=\w{12})|snapshot_id":|(?:\w+-)?size": ?|date-n?sec": ))\w+')
"""The IDs that Ceph assigns, sizes and times."""
_NO_DEVICE_MAPPER = "  WARNING: Activation disabled. No device-mapper interaction will be attempted.\n"


@pytest.fixture(autouse=True)
def volumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create the volumes that existed when the captures were taken."""
    monkeypatch.setattr(copies, "_ROOT", tmp_path / "volumes")
    storages = storage.parse(STORAGES.format(root=tmp_path))
    for volid, snapshots in SNAPSHOTS.items():
        volume = storage.volume(volid, storages)
        copies.BACKEND.allocate(volume, 0)
        for second, snapshot in enumerate(snapshots):
            copies.BACKEND.take_snapshot(volume, snapshot)
            os.utime(copies.BACKEND.files(volume)[-1], (second, second))
    for directory in (
        *map(copies.group_directory, ("pve/emptypool", "san", "empty")),
        copies.pool_directory("vm/empty"),
    ):
        directory.mkdir()
    for name, size in THICK_GIB.items():
        with copies.group_directory(name).open("wb") as file:
            file.truncate(size << 30)


@pytest.mark.parametrize(("program", "case"), [(program, case) for program, cases in CASES.items() for case in cases])
def test_emulated_storage_program_reproduces_the_capture(
    program: str, case: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    capture = storage_capture(program, case)

    code = PROGRAMS[program]([argument.replace("/var/", f"{tmp_path}/var/") for argument in capture.argv[1:]])

    out, err = (text.replace(str(tmp_path), "") for text in capsys.readouterr())
    assert _VARYING.sub(r"\1*", out) == _VARYING.sub(r"\1*", capture.out)
    assert (code, err) == (capture.code, capture.err.replace(_NO_DEVICE_MAPPER, ""))
