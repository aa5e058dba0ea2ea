"""A download without secrets has only what the allow list permits, and names everything else."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import random
import tarfile
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.core.errors import ExitCode, UsageError
from pvefleet.core.node import CommandResult
from pvefleet.facts.guests.held import read_record
from pvefleet.facts.replay import offline
from pvefleet.features.recovery.backup.command import backup
from pvefleet.features.recovery.backup.contents import Backup
from pvefleet.features.recovery.backup.open_command import open_backup
from pvefleet.features.recovery.backup.report import BackupReport
from pvefleet.features.recovery.database.backup_file_command import describe_backup_file
from tests.support.backup_secrets import Planted, plant_in_backup
from tests.support.config_backups import fleet_of, write_node
from tests.support.report_output import present
from tests.support.scenarios.backup_command import DirectoryNode

pytestmark = pytest.mark.slow

RELEASED = Path(__file__).parents[3] / "fixtures/released"
GUEST = "etc/pve/nodes/pve01/qemu-server/100.conf"


def download(directory: Path, files: dict[str, str]) -> tuple[BackupReport, Backup]:
    write_node(directory / "pve01", files)
    report = backup(fleet_of(directory, "pve01"), to=str(directory / "to"), with_secrets=False)
    return report, open_backup(report.nodes[0].fetched, bytes)


def screens(report: BackupReport) -> tuple[str, str]:
    present(report, as_json=False, out=(text := io.StringIO()), width=400)
    present(report, as_json=True, out=(document := io.StringIO()), width=400)
    return text.getvalue(), document.getvalue()


@pytest.mark.parametrize("seed", range(4))
def test_no_planted_secret_or_its_checksum_leaves_the_node(tmp_path: Path, seed: int) -> None:
    planted, sent = Planted(random.Random(seed)), list[bytes]()
    plant_in_backup(planted, tmp_path / "pve01", {})

    class Tapped(DirectoryNode):
        def run(self, argv: tuple[str, ...], *, timeout: float, stdin: bytes = b"") -> CommandResult:
            result = super().run(argv, timeout=timeout, stdin=stdin)
            sent.extend((result.stdout if result.stdout[:1] == b"{" else gzip.decompress(result.stdout), result.stderr))
            return result

    fleet = replace(fleet_of(tmp_path, "pve01"), nodes=(Tapped("pve01", tmp_path / "pve01"),))
    report = backup(fleet, to=str(tmp_path / "to"), with_secrets=False)

    assert report.exit_code is ExitCode.OK
    file, complete = Path(report.nodes[0].fetched), Path(f"{tmp_path}/pve01{report.nodes[0].path}")
    stored = (gzip.decompress(file.read_bytes()), file.with_name(".index.json").read_bytes())
    outputs = b"".join((*sent, *stored)).decode("latin-1") + "".join(screens(report))
    assert planted.found_in(outputs) == []
    assert "<withheld" not in outputs
    sources = [path for path in complete.rglob("*") if path.is_file() and planted.found_in(path.read_text("latin-1"))]
    assert [path for path in sources if hashlib.sha256(path.read_bytes()).hexdigest()[:12] in outputs] == []
    assert {str(path.relative_to(complete)) for path in sources} <= {item.path for item in report.nodes[0].withheld}
    links = [str(path.readlink()) for path in complete.rglob("*") if path.is_symlink()]
    assert planted.found_in("".join((*links, *(path.read_text("latin-1") for path in sources)))) == planted.secrets


@pytest.mark.parametrize(
    ("path", "text", "summary"),
    [
        ("etc/pve/notifications.cfg", "webhook: chat\n\turl https://chat.example.net/hooks/madeup7x\n", "whole file"),
        (GUEST, "#root login madeup7x\nmemory: 512\n", "description"),
        ("etc/network/if-up.d/ddns", "#!/bin/sh\ncurl -u ops:madeup7x https://dyn.example.net/\n", "whole file"),
        ("etc/network/interfaces", "iface wlan0 inet dhcp\n\twpa-psk madeup7x\n", "wpa-psk (iface wlan0)"),
        ("etc/pve/storage.cfg", "cifs: nas\n\toptions vers=3,password=madeup7x\n", "password (cifs: nas)"),
        (GUEST, "scsi0: local:1/a.raw,serial=madeup7x\n\n[old]\nargs: madeup7x\n", "serial (scsi0), args ([old])"),
    ],
)
def test_download_names_what_it_withholds(tmp_path: Path, path: str, text: str, summary: str) -> None:
    report, _ = download(tmp_path, {path: text})

    assert b"madeup7x" not in gzip.decompress(Path(report.nodes[0].fetched).read_bytes())
    with tarfile.open(report.nodes[0].fetched) as archive:
        assert f" {path}: {summary}\n" in archive.extractfile(f"{report.name}/WITHHELD").read().decode()
    (entry,) = (item for item in json.loads(screens(report)[1])["nodes"][0]["withheld"] if item["path"] == path)
    assert (entry["size"], sorted(entry)) == (len(text), ["mode", "owner", "path", "settings", "size", "time"])


def test_download_keeps_the_permitted_lines_and_reports_the_others(tmp_path: Path) -> None:
    report, opened = download(tmp_path, {GUEST: "#note\nargs: -x\nmemory: 512\n"})

    assert opened.pve_files[GUEST.removeprefix("etc/pve/")] == b"memory: 512\n"
    assert f"{GUEST}: description, args" in screens(report)[0]


@pytest.mark.parametrize(("text", "caveats"), [("#a note\nmemory: 512\n", 0), ("args: -cpu host\nmemory: 512\n", 1)])
def test_offline_report_says_that_withheld_options_were_not_checked(tmp_path: Path, text: str, caveats: int) -> None:
    report, _ = download(tmp_path, {GUEST: text})

    assert len(offline.load(Path(report.nodes[0].fetched))[0].saved_copy.caveats) == caveats


def test_options_below_an_unknown_line_do_not_join_the_previous_section(tmp_path: Path) -> None:
    known = "iface eth0 inet manual\n"
    _, opened = download(tmp_path, {"etc/network/interfaces": f"{known}iface $NIC inet static\n\taddress 10.0.0.1/8\n"})

    assert opened.hosts["pve01"].files["etc/network/interfaces"].data.decode() == known


def test_download_keeps_all_settings_that_a_standby_and_a_restore_read(tmp_path: Path) -> None:
    (file,) = RELEASED.glob("0aa8ecf2/downloads/*/pve01.tar.gz")
    old = open_backup(str(file), bytes)
    files = {f"etc/pve/{path}": data.decode() for path, data in old.pve_files.items()} | {
        "etc/pve/vzdump.cron": 'PATH="/usr/sbin:/usr/bin"\n\n0 2 * * 6 root vzdump 100 --mode snapshot --storage nas\n',
        "etc/pve/sdn/vnets.cfg": "vnet: dmz\n\tzone lan\n\ttag 20\n",
        "etc/iscsi/initiatorname.iscsi": "InitiatorName=iqn.1993-08.org.debian:01:0a1b2c\n",
        "etc/systemd/system/mnt-a.mount": "[Mount]\nOptions=defaults\nWhat=/dev/disk/by-uuid/1\nWhere=/mnt/a\n",
    }

    report, new = download(tmp_path, files)

    incomplete = {item.path for item in report.nodes[0].withheld if item.effective_settings or not item.settings}
    unused = (".pem", "ssh_known_hosts", "restore-tests/150.json")
    assert {path for path in incomplete & files.keys() if not path.endswith(unused)} == {"etc/pve/user.cfg"}
    record = "pvefleet-held-guests.json"
    assert read_record(new.pve_files[record].decode()) == read_record(old.pve_files[record].decode())
    assert offline.load(Path(report.nodes[0].fetched), accepts_copy=False)[2] == "backup of pve01"


def test_database_repair_refuses_a_download_without_secrets(tmp_path: Path) -> None:
    report, _ = download(tmp_path, {GUEST: "memory: 512\n"})

    with pytest.raises(UsageError, match="downloaded without secrets"):
        describe_backup_file(report.nodes[0].fetched, "", "pve01", interactive=False)
