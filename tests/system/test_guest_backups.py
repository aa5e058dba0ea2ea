"""``guest.backups`` on a lab, with vzdump files and an encrypted backup server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.client import Lab
from lab.node import SHARED_DIRECTORY
from lab.scenes import shell
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]


@pytest.fixture
def deleted_guests(lab: Lab) -> Iterator[None]:
    """VM 900 has a backup on the backup server, and container 901 has one on pve02."""
    shell(
        lab,
        "pve02",
        """set -e; cp /etc/pve/storage.cfg /root/storage.cfg
        pvesm add pbs vault --server pbs --datastore main --password secret --encryption-key autogen
        qm create 900 --name shop --scsi0 local-zfs:1; vzdump 900 --storage vault; qm destroy 900
        pct create 901 local:vztmpl/debian.tar.zst --hostname files --rootfs local-zfs:1
        vzdump 901; pct destroy 901""",
    )
    yield
    files = f"/etc/pve/priv/storage {SHARED_DIRECTORY}/pbs /var/lib/vz/dump/*-901-*"
    shell(lab, "pve02", f"cp /root/storage.cfg /etc/pve/storage.cfg && rm -rf {files}")


@pytest.mark.usefixtures("deleted_guests")
def test_guest_backups_lists_deleted_guests_and_warns_when_a_pbs_secret_is_missing(
    operator: Operator, lab: Lab
) -> None:
    result = operator.fab("guest.backups", "shop,files", "--json")

    assert result.exit == 0, result.out + result.err
    assert [
        (guest["vmid"], guest["deleted"], backup["nodes"], backup["key_state"])
        for guest in result.document["guests"]
        for backup in guest["backups"]
    ] == [(900, True, list(lab.names), "present"), (901, True, ["pve02"], "not-needed")]

    shell(lab, "pve01", "rm /etc/pve/priv/storage/vault.enc")
    without_key = operator.fab("guest.backups")
    assert (without_key.exit, "no key" in without_key.out, "BKP-W-0021" in without_key.out) == (4, True, True)

    shell(lab, "pve01", "rm /etc/pve/priv/storage/vault.pw")
    without_password = operator.fab("guest.backups", "--json")
    assert (without_password.exit, without_password.document["complete"]) == (4, False)
