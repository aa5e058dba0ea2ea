"""The advised duplication of old disks, on real files."""

import shutil
import subprocess

import pytest

from parsers import storage_cfg
from pvefleet.features.guests.copy_advice import _duplicate_commands


def duplicate(directory, source, volume):
    (storage,) = storage_cfg.read(f"dir: files\n\tpath {directory}\n")
    commands = _duplicate_commands({"files": storage}, f"files:100/{source}", f"files:100/{volume}")
    return subprocess.run(" && ".join(commands), shell=True, capture_output=True, check=False).returncode


@pytest.fixture
def images(tmp_path):
    (directory := tmp_path / "a path/images/100").mkdir(parents=True)
    return directory


def test_a_directory_gets_its_name_only_when_its_duplicate_is_complete(images):
    assert duplicate(images.parents[1], "subvol-100-disk-0.subvol", "subvol-100-disk-701.subvol") != 0
    assert not (images / "subvol-100-disk-701.subvol").exists()

    (images / "subvol-100-disk-0.subvol").mkdir()
    (images / "subvol-100-disk-0.subvol/data").write_text("kept")
    (images / "subvol-100-disk-701.subvol.part").mkdir(exist_ok=True)

    assert duplicate(images.parents[1], "subvol-100-disk-0.subvol", "subvol-100-disk-701.subvol") == 0
    assert [path.read_text() for path in images.glob("*/data")] == ["kept", "kept"]


@pytest.mark.skipif(not shutil.which("qemu-img"), reason="needs qemu-img")
def test_the_duplicate_of_an_image_includes_its_base(images):
    (images / "base.raw").write_bytes(b"data" * 2**18)
    create = ("qemu-img", "create", "-f", "qcow2", "-b", "base.raw", "-F", "raw", "vm-100-disk-0.qcow2")
    subprocess.run(create, cwd=images, check=True, capture_output=True)

    assert duplicate(images.parents[1], "vm-100-disk-0.qcow2", "vm-100-disk-700.qcow2") == 0
    (images / "base.raw").rename(images / "moved.raw")
    compare = ("qemu-img", "compare", "moved.raw", "vm-100-disk-700.qcow2")
    assert subprocess.run(compare, cwd=images, check=False, capture_output=True).returncode == 0
