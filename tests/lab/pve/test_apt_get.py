"""Test that the emulated apt-get prints the mirror's package changes in apt's format, which pvefleet parses."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab.pve import apt_get
from parsers import apt_get_s

STEPS = [
    "Remv libfoo1 [1.0]",
    "Inst pve-manager [9.2.11] (9.2.12 Proxmox Debian Repository:stable [all])",
    "Inst proxmox-kernel-6.17.4-1-pve-signed (6.17.4-1 Proxmox Debian Repository:stable [amd64])",
]


def test_emulated_apt_get_simulation_is_readable_by_the_apt_parser() -> None:
    found = apt_get_s.read(apt_get.simulation(STEPS))

    assert (found.upgraded, found.new, found.removed) == (1, 1, 1)
    assert [package.name for package in found.installs] == ["pve-manager", "proxmox-kernel-6.17.4-1-pve-signed"]
    assert apt_get_s.read(apt_get.simulation([])).installs == ()


def test_emulated_apt_get_update_copies_the_mirror_lists_unless_a_repository_fails(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "mirror").write_text(f"{STEPS[1]}\n")
    (tmp_path / "refused").write_text("https://enterprise.proxmox.com/debian/pve  401  Unauthorized")

    assert apt_get.run(["update"], tmp_path, tmp_path, 0.0) == 100
    assert "E: Failed to fetch https://enterprise.proxmox.com/debian/pve  401" in capsys.readouterr().err
    assert apt_get.steps(tmp_path, "lists") == []

    (tmp_path / "refused").unlink()
    assert apt_get.run(["-q", "update", "--error-on=any"], tmp_path, tmp_path, 0.0) == 0
    assert apt_get.steps(tmp_path, "lists") == [STEPS[1]]


def test_emulated_dist_upgrade_keeps_modified_conffiles_and_refuses_an_interrupted_dpkg(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    changed = tmp_path / "vzdump.conf"
    (tmp_path / "updates").mkdir()
    (tmp_path / "status").write_text("Package: bash\nStatus: install ok installed\n\n")
    (tmp_path / "lists").write_text(f"{STEPS[1]}\n")
    (tmp_path / "conffiles").write_text(f"{changed}\n")

    assert apt_get.run(["-y", "dist-upgrade"], tmp_path, tmp_path, 0.0) == 0
    assert "Keeping old config file as default." in capsys.readouterr().out
    assert changed.with_name("vzdump.conf.dpkg-dist").exists()
    assert apt_get.run(["-s", "dist-upgrade"], tmp_path, tmp_path, 0.0) == 0
    assert "0 upgraded, 0 newly installed, 0 to remove and 0 not upgraded.\n" in capsys.readouterr().out

    (tmp_path / "updates/0000").touch()
    assert apt_get.run(["-y", "dist-upgrade"], tmp_path, tmp_path, 0.0) == 100
    assert "dpkg was interrupted" in capsys.readouterr().err
