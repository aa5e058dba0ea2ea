"""An unencrypted backup lists the settings in it that may contain secrets."""

from __future__ import annotations

import io
from contextlib import closing
from pathlib import Path

import pytest

from pvefleet.core.inventory import Endpoint, NodeEntry, Policy
from pvefleet.fleet.environment import Environment
from pvefleet.fleet.fleet import Fleet
from pvefleet.recovery.backup.command import backup
from tests.support.node_files import populate_node_root
from tests.support.report_output import present
from tests.support.scenarios.backup_command import DirectoryNode


@pytest.mark.slow
def test_unencrypted_backup_report_names_the_secret_settings_without_printing_their_values(tmp_path: Path) -> None:
    entries = (NodeEntry("pve01", "pve01", "lab", Endpoint("", 0)),)
    fleet = Fleet(
        Environment({}, False), "lab", entries, entries, (DirectoryNode("pve01", tmp_path / "pve01"),), Policy()
    )
    with closing(populate_node_root(tmp_path / "pve01")):
        (tmp_path / "pve01/etc/network/interfaces").write_text("iface wlan0 inet dhcp\n\twpa-psk PLANTED\n")
        report = backup(fleet, to=str(tmp_path / "here"), with_secrets=False)

    present(report, as_json=False, out=(out := io.StringIO()), width=120)

    assert "not encrypted" in out.getvalue()
    assert "PLANTED" not in out.getvalue()
    assert report.nodes[0].secrets == ("etc/network/interfaces: wpa-psk",)


@pytest.mark.parametrize(
    ("path", "text", "keys"),
    [
        (
            "nodes/pve01/lxc/101.conf",
            "#password%3A x\nenv: A=x\nlxc.environment: B=x\n",
            "description, env, lxc.environment",
        ),
        ("nodes/pve01/qemu-server/100.conf", "args: -x y\ncipassword: x\nkeyboard: de\n", "args, cipassword"),
        ("storage.cfg", "cifs: nas\n\toptions vers=3,password=x\n\tusername backup\n", "options"),
        ("domains.cfg", "openid: sso\n\tclient-id pve\n\tclient-key x\n", "client-key"),
        ("sdn/ipams.cfg", "netbox: ipam\n\ttoken x\n", "token"),
        ("datacenter.cfg", "http_proxy: http://user:x@proxy:3128\n", "http_proxy"),
        ("datacenter.cfg", "http_proxy: http://proxy:3128\nkeyboard: de\n", ""),
        ("corosync.conf", "totem {\n  token: 3000\n}\n", ""),
        ("user.cfg", "token:root@pam!monitoring:0:1::\n", ""),
    ],
)
def test_backup_recognizes_the_settings_that_may_contain_secrets(path: str, text: str, keys: str) -> None:
    from pvefleet.recovery.backup.contents import secret_settings

    assert secret_settings({f"etc/pve/{path}": text.encode()}) == ((f"etc/pve/{path}: {keys}",) if keys else ())
