"""Test the lab's Ceph support without starting a lab."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import rootfs
from lab.errors import LabError
from lab.pve import ceph, ceph_config, unitfiles
from lab.spec import LabSpec


def test_only_a_lab_with_ceph_downloads_its_packages(tmp_path: Path) -> None:
    assert [name for name in rootfs.packages("trixie") if "ceph" in name] == []
    assert "ceph-mon" in rootfs.packages("trixie", ceph=True)
    assert rootfs.location("trixie", tmp_path) != rootfs.location("trixie", tmp_path, ceph=True)


def test_lab_spec_rejects_ceph_without_a_cluster_or_with_three_osds_per_node() -> None:
    with pytest.raises(LabError, match="needs a cluster"):
        LabSpec(ceph=1, blank=True)
    with pytest.raises(LabError, match="at most 2 OSDs"):
        LabSpec(ceph=3)


def test_ceph_command_fails_with_a_config_error_on_a_lab_without_ceph(capsys: pytest.CaptureFixture[str]) -> None:
    assert ceph.main(["status"]) == 1
    assert "conf_read_file" in capsys.readouterr().err


def test_ceph_conf_parser_normalises_spaces_in_keys_and_round_trips() -> None:
    config = ceph_config.parse("[global]\n# a = b\n  mon host = 10.0.0.1 10.0.0.2\n[mon.a]\npublic_addr=10.0.0.1\n")

    assert config == {"global": {"mon_host": "10.0.0.1 10.0.0.2"}, "mon.a": {"public_addr": "10.0.0.1"}}
    assert ceph_config.parse(ceph_config.render(config)) == config


def test_template_unit_instance_is_enabled_at_boot_through_its_target(tmp_path: Path) -> None:
    etc, lib = dirs = (tmp_path / "etc", tmp_path / "lib")
    (lib / "osd@.service.d").mkdir(parents=True)
    (lib / "osd@.service").write_text("[Service]\nExecStart=/bin/osd --id %i\n[Install]\nWantedBy=osd.target\n")
    (lib / "osd@.service.d/more.conf").write_text("[Service]\nRestartSec=1\n")

    unit = unitfiles.read("osd@3.service", dirs)

    assert unit is not None
    assert (unit.get("Service", "ExecStart"), unit.get("Service", "RestartSec")) == ("/bin/osd --id 3", "1")
    for link in (*unitfiles.links(unit, etc), etc / "multi-user.target.wants/osd.target"):
        link.parent.mkdir(parents=True)
        link.symlink_to(lib / "osd@.service")
    assert unitfiles.enabled_at_boot(etc) == ["osd@3.service"]
    assert [unitfiles.enablement(f"osd@{number}.service", dirs) for number in (3, 4)] == ["enabled", "disabled"]
