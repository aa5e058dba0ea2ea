"""The storage ``local`` always exists, with the same path on every node."""

from __future__ import annotations

import pytest

from parsers import storage_cfg
from pvefleet.facts.storage.implied import IMPLIED, with_local

ZFS = "zfspool: local-zfs\n\tpool rpool/data\n"


@pytest.mark.parametrize("text", ["", ZFS, f"dir: local\n\tpath /srv\n\n{ZFS}", f"nfs: local\n\tserver x\n\n{ZFS}"])
def test_local_storage_is_implied_if_storage_cfg_lacks_it_or_has_another_path_or_type(text: str) -> None:
    storages = with_local(storage_cfg.read(text))
    assert storages[0] == IMPLIED
    assert [storage.id for storage in storages[1:]] == ["local-zfs"] * (ZFS in text)


def test_local_storage_keeps_its_configured_options_except_the_node_restriction() -> None:
    (local,) = with_local(storage_cfg.read("dir: local\n\tcontent iso\n\tnodes pve01\n"))
    assert (local.get("path"), local.content, local.nodes) == ("/var/lib/vz", ("iso",), ())
    usual = storage_cfg.read(f"dir: local\n\tpath /var/lib/vz\n\tcontent iso\n\n{ZFS}")
    assert with_local(usual) == usual
