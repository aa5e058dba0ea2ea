"""The source that lists local volumes, run on temporary directories."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from pvefleet.facts.probes import MARKER_PREFIX
from pvefleet.facts.storage.local_volumes import LOCAL_VOLUMES
from tests.support.local_sources import run_sources


def test_only_enabled_local_storages_are_listed_and_an_unmounted_directory_is_unknown(tmp_path: Path) -> None:
    (tmp_path / "my disks/images/100").mkdir(parents=True)
    (tmp_path / "my disks/images/100/vm-100-disk-0.qcow2").touch()
    (tmp_path / "local").symlink_to("nodes/pve01")
    options = {
        "own": "nodes pve01,pve02",
        "other": "nodes pve011",
        "off": "disable",
        "nas": "shared 1",
        "iso": "content iso",
    }
    config = "".join(f"dir: {name}\n\tpath {tmp_path}/my disks\n\t{option}\n\n" for name, option in options.items())
    (tmp_path / "btrfs/images/101/vm-101-disk-0").mkdir(parents=True)
    config += f"btrfs: fast\n\tpath {tmp_path}/btrfs\n\n"
    (tmp_path / "storage.cfg").write_text(f"{config}dir: usb\n\tpath {tmp_path}/usb\n")
    (source,) = LOCAL_VOLUMES.sources
    shell = source.shell.replace("/etc/pve", str(tmp_path)).replace(MARKER_PREFIX, f"{tmp_path}/probe.")

    listings = LOCAL_VOLUMES.parse(run_sources(replace(source, shell=shell))).value

    assert "vm-101-disk-0.raw" in listings.pop("fast").value
    assert {name: seen.or_none for name, seen in listings.items()} == {"own": {"vm-100-disk-0.qcow2"}, "usb": None}
