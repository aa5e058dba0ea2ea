"""The standby table of hosts.toml, and the records of takeovers."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from pvefleet.core.errors import InventoryError
from pvefleet.core.inventory import Standby
from pvefleet.facts.backup.takeovers import TAKEOVERS, Takeover, read_records
from pvefleet.transport.inventory import load_inventory
from tests.support.waiting import HANG_TIMEOUT_SECONDS

HOSTS = """\
[clusters.prod.nodes.pve01]
address = "192.0.2.1"

[clusters.dr.nodes.dr01]
address = "198.51.100.1"

[clusters.dr.standby.prod]
backups = "offsite"
storages = { ceph = "local-zfs" }
bridges = { vmbr1 = "vmbr0" }
config_backup = "backups/prod"
"""


def test_standby_table_in_hosts_toml_declares_the_standby_cluster_and_its_mappings(tmp_path: Path) -> None:
    (path := tmp_path / "hosts.toml").write_text(HOSTS)

    inventory = load_inventory(path)

    mappings = (("ceph", "local-zfs"),), (("vmbr1", "vmbr0"),)
    assert inventory.clusters[1].standby == (Standby("prod", "offsite", *mappings, str(tmp_path / "backups/prod")),)
    assert (inventory.standbys_of("prod"), inventory.standbys_of("dr")) == (("dr",), ())


@pytest.mark.parametrize(
    ("correct", "mistake", "error"),
    [
        ("standby.prod", "standby.prdo", "no other cluster is named 'prdo'"),
        ("standby.prod", "standby.dr", "no other cluster is named 'dr'"),
        ("standby.prod", "standby", "standby.backups"),
        ('backups = "offsite"\n', "", "backups"),
        ('"offsite"', '"off site"', "not a valid storage ID"),
        ('"local-zfs"', "1", "a quoted string"),
        ('"vmbr0"', '"vmbr0,tag=5"', "not a valid bridge name"),
        ("{ ceph =", '{ "ceph " =', "not a valid storage ID"),
        ("bridges =", "bridge =", "bridges"),
    ],
)
def test_loading_hosts_toml_fails_with_an_error_that_names_the_mistake_in_the_standby_table(
    tmp_path: Path, correct: str, mistake: str, error: str
) -> None:
    (path := tmp_path / "hosts.toml").write_text(HOSTS.replace(correct, mistake))

    with pytest.raises(InventoryError) as raised:
        load_inventory(path)

    assert error in f"{raised.value.message} {raised.value.hint}"


def test_reading_takeover_records_distinguishes_no_records_from_an_unmounted_etc_pve(tmp_path: Path) -> None:
    def read() -> tuple[int, str]:
        script = f"read_them() {{\n{TAKEOVERS.sources[0].shell}\n}}; read_them".replace("/etc/pve", str(tmp_path))
        result = subprocess.run(
            ["/bin/sh", "-c", script], capture_output=True, text=True, timeout=HANG_TIMEOUT_SECONDS, check=False
        )
        return result.returncode, result.stdout

    record = Takeover(900, "prod", 100, ("uuid=1",), "offsite:backup/a", 1795000000, "20261121032104", "web")
    assert read() == (3, "")
    (tmp_path / "nodes").mkdir()
    assert read() == (0, "")
    (records := tmp_path / "pvefleet-takeovers").mkdir()
    (records / "900.json").write_text(f"{record.text}\n")
    (records / "901.new").write_text("{")

    assert read_records(read()[1]) == {900: record}
