"""cluster.changes on a lab: a lost storage and a package upgrade, with nothing installed, a backup, and the agent."""

from __future__ import annotations

import hashlib
import io
import re
import zipfile
from pathlib import Path

import pytest

from lab.client import Lab
from pvefleet.facts.agent.black_box import CHANGE_RECORD, FOLDER, LAST_HEALTHY
from tests.support import corosync_lab
from tests.support.console import run_on_console
from tests.support.labs import mark_lab_for_replacement
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

PASSWORD, NEW_PASSWORD = "kiwi-one", "kiwi-two"
WRITE_SECRETS = """
mkdir -p /etc/pve/priv/storage
echo {0} >/etc/pve/priv/storage/nas.pw
echo 'API_PASSWORD={0}' >/etc/default/exporter
(umask 077; echo {0} >/etc/nas-login)
sed '/^cifs: nas/,$d' /etc/pve/storage.cfg >/tmp/storage.cfg
printf 'cifs: nas\\n\\tserver nas\\n\\tshare vm\\n\\tdisable\\n\\tpassword {0}\\n' >>/tmp/storage.cfg
cp /tmp/storage.cfg /etc/pve/storage.cfg
"""
ADD_STORAGE = """
printf '\\nlvmthin: fast\\n\\tthinpool data\\n\\tvgname pve\\n\\tcontent images\\n\\tdisable\\n\\n' \\
  >>/etc/pve/storage.cfg
"""
LOSE_STORAGE = "sed '/^lvmthin: fast/,/^$/d' /etc/pve/storage.cfg >/tmp/lost && cp /tmp/lost /etc/pve/storage.cfg"
INSTALL = """
printf '\\nPackage: libpve-demo-perl\\nStatus: install ok installed\\nVersion: 9.0.1\\n' >>/var/lib/dpkg/status
"""
UPGRADE = """
sed -i '/^Package: libpve-demo-perl/,/^Version/s/^Version: .*/Version: {1}/' /var/lib/dpkg/status
echo "$(date '+%F %T') upgrade libpve-demo-perl:all {0} {1}" >>/var/log/dpkg.log
"""


def sh(lab: Lab, node: str, script: str) -> str:
    code, output = corosync_lab.sh(lab, node, f"set -e; {script}")
    assert code == 0, output
    return output


def assert_no_secret(data: bytes) -> None:
    for password in (PASSWORD, NEW_PASSWORD):
        assert password.encode() not in data
        for content in (password, f"API_PASSWORD={password}"):
            assert hashlib.sha256(content.encode()).hexdigest()[:12].encode() not in data


def changes(operator: Operator, *argv: str) -> str:
    result = operator.fab("cluster.changes", *argv, COLUMNS="80")
    print(result.out)
    assert result.exit == 0, result.out + result.err
    assert_no_secret((result.out + result.err).encode())
    return " ".join(result.out.split())


@pytest.mark.story
def test_changes_show_a_lost_storage_and_an_upgrade_but_no_secret(operator: Operator, lab: Lab, tmp_path: Path) -> None:
    mark_lab_for_replacement()
    changes(operator)
    for node in lab.names:
        sh(lab, node, INSTALL)
    sh(lab, "pve02", ADD_STORAGE + WRITE_SECRETS.format(PASSWORD) + UPGRADE.format("9.0.1", "9.0.2"))

    nothing_installed = changes(operator, "--wide")
    assert "package libpve-demo-perl on pve02: 9.0.1 -> 9.0.2" in nothing_installed
    assert "pve02 package libpve-demo-perl: 9.0.2, but 9.0.1 on pve01, pve03" in nothing_installed
    assert "/etc/pve/storage.cfg: modified" in nothing_installed
    assert "Without the agent or a configuration backup on pve01, pve02, pve03" in nothing_installed

    assert operator.fab("cluster.backup", "pve02").exit == 0
    sh(lab, "pve02", LOSE_STORAGE)
    assert "/etc/pve/storage.cfg: changed - lvmthin: fast - thinpool data" in changes(operator)

    sh(
        lab,
        "pve02",
        "rm -r /var/lib/pvefleet/backups; sed -i '/^cifs: nas/,$d' /tmp/lost; cp /tmp/lost /etc/pve/storage.cfg",
    )
    sh(lab, "pve02", ADD_STORAGE + WRITE_SECRETS.format(PASSWORD))
    assert operator.fab("node.install", "--yes").exit == 0
    healthy_recording = sh(lab, "pve01", f"sha256sum <{LAST_HEALTHY}")
    sh(lab, "pve02", f"systemctl stop pvedaemon; {LOSE_STORAGE}")
    sh(lab, "pve02", WRITE_SECRETS.format(NEW_PASSWORD) + UPGRADE.format("9.0.2", "9.0.3"))
    assert run_on_console(lab, "pve01", "pvefleet", "node.record").exit == 0
    assert sh(lab, "pve01", f"sha256sum <{LAST_HEALTHY}") == healthy_recording

    with_agent = changes(operator, "--record", str(tmp_path / "plain"))
    since_healthy = re.findall("Changed since then(.*)Changed in the 7 days before", with_agent)[0]
    assert "- lvmthin: fast - thinpool data" in since_healthy
    assert "package libpve-demo-perl on pve02: 9.0.2 -> 9.0.3" in since_healthy
    assert "nas.pw: changed, still 9 bytes to inspect it: stat /etc/pve/priv/storage/nas.pw" in since_healthy
    assert "- password <withheld> + password <withheld>" in since_healthy
    assert "9.0.2 -> 9.0.3" in changes(operator, "--replay", str(tmp_path / "plain"))
    changes(operator, "--json", "--record", str(tmp_path / "anonymous"), "--anonymize")
    assert "9.0.2 -> 9.0.3" in changes(operator, "--replay", str(tmp_path / "anonymous"))
    for directory in ("plain", "anonymous"):
        assert_no_secret(b"".join(file.read_bytes() for file in (tmp_path / directory).rglob("*.*")))
    with zipfile.ZipFile(io.BytesIO(lab.exec("pve02", ["cat", f"{FOLDER}/blackbox.zip"])[1])) as black_box:
        assert_no_secret(b"".join(map(black_box.read, black_box.namelist())))

    lab.hang("pve03")
    hung = run_on_console(lab, "pve01", "pvefleet", "cluster.changes", "--json")
    lab.unhang("pve03")
    assert [subject for _, subject in hung.findings] == ["pve03"]
    assert "libpve-demo-perl" in {change["name"] for change in hung.document["changes"]}

    assert operator.fab("node.uninstall", "--yes").exit == 0
    assert lab.exec("pve02", ["test", "-e", CHANGE_RECORD])[0] == 1
