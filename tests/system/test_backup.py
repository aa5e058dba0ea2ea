"""Tests that ``fab cluster.backup`` creates a configuration archive on every member and downloads it."""

from __future__ import annotations

import tarfile
from pathlib import Path

import pytest

from tests.system.conftest import Operator

pytestmark = pytest.mark.lab


def test_cluster_backup_downloads_an_archive_with_corosync_conf_from_every_node(
    operator: Operator, tmp_path: Path
) -> None:
    result = operator.fab("cluster.backup", "--to", str(tmp_path / "backups"), "--json")

    assert result.exit == 0, result.err
    assert [row["node"] for row in result.document["nodes"]] == ["pve01", "pve02", "pve03"]
    for row in result.document["nodes"]:
        with tarfile.open(row["fetched"]) as archive:
            assert f"{result.document['name']}/etc/pve/corosync.conf" in archive.getnames()
