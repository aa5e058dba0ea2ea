"""Run the commands that store files on the nodes of a lab, and copy those files into a release's fixtures.

The scenarios run in order on one lab, and leave it unusable. Each file is copied to its path below ``node/``.
"""

from __future__ import annotations

import json
import re
import shutil
from dataclasses import dataclass, replace
from inspect import getsource
from pathlib import Path

from lab import database_faults, scenes
from lab.client import Lab
from pvefleet.features.recovery.backup.encryption import encrypt
from tests.released.reports import run_fab
from tests.support.fab_process import FabProcess
from tests.support.waiting import wait_for_script, wait_until

BASE = "/var/lib/pvefleet"
_ALERTS = """\
heartbeat.url = "http://127.0.0.1:9/heartbeat"
command.run = ["/bin/true", "ops"]
prometheus.file = "/var/tmp/pvefleet.prom"
mail = { to = ["ops@example.net", "root"], from = "pve@example.net", timeout_seconds = 3 }

[webhook]
url = "http://127.0.0.1:9/webhook"
headers.Authorization = "Bearer example"
timeout_seconds = 2
format = "telegram"
chat_id = -1001234567890
"""
"""A lab node has no sendmail, and nothing listens on that port, so alerts stay in the outbox."""
_LOST_SITE = """
[clusters.lost.nodes.lost01]
address = "127.{block}.1.99:2222"

[clusters.lab.standby.lost]
backups = "offsite"
"""
"""The lab has no node with that address."""
_BACKUP_OF_LOST_SITE = """
mkdir -p /srv/shared/offsite/dump && pvesm add dir offsite --path /srv/shared/offsite --content backup --shared 1 &&
qm create 160 --name shop --memory 64 --onboot 1 --scsi0 local-zfs:1 && vzdump 160 --storage offsite && qm destroy 160
"""
_OBJECTIVES = """\
rpo_seconds = 3600.0
rto_seconds = 900.0
backup_rpo_seconds = 93600.0
backup_exempt = "101-105"
max_snapshots = 20
max_snapshots_exempt = "100"
"""
_COPY_TEST_STATE = f"until grep -s 'starting test' {BASE}/restore-test/state.json >/root/state; do sleep 0.2; done"
_STORAGE_KEY = r"""
mkdir -p /etc/pve/priv/storage && echo example >/etc/pve/priv/storage/vault.enc
printf '\npbs: vault\n\tdisable\n\tdatastore main\n\tserver 127.0.0.1\n\tencryption-key 1\n' >>/etc/pve/storage.cfg
"""
_BACKUP_JOBS = r"""
echo 'pool:shop::101,190::' >>/etc/pve/user.cfg
printf 'vzdump: shop\n\tschedule sat 03:00\n\tpool shop\n\tstorage local\n' >/etc/pve/jobs.cfg
echo '0 4 * * sun root vzdump --all 1 --storage local' >>/etc/pve/vzdump.cron
"""
"""A hold disables both jobs. There is no guest 190 to hold, so each job needs a stand-in."""
_INTERFACES = "".join(f"auto eth{n}\niface eth{n} inet static\n\taddress 10.{77 + n}.0.2/24\n\n" for n in (0, 1))


@dataclass(frozen=True)
class Writer:
    """The code of a release in *checkout*, its lab, and its fixture directory *release*."""

    release: Path
    checkout: Path
    env: dict[str, str]
    lab: Lab

    def fab(self, *argv: str | Path) -> str:
        completed = run_fab(self.checkout, *argv, env=self.env)
        assert completed.returncode in (0, 4), completed.stdout + completed.stderr
        return completed.stdout

    def change(self, *argv: str | Path) -> str:
        """Run a change, and return the ID of its run."""
        confirmation = json.loads(self.fab(*argv, "--plan", "--json"))["confirmation"]
        output = self.fab(*argv, "--yes", "--json", *(("--confirm", confirmation) if confirmation else ()))
        return str(json.loads(output.splitlines()[-1])["id"])

    def shell(self, node: str, script: str, stdin: str = "") -> str:
        return scenes.shell(self.lab, node, script, stdin=stdin)

    def copy(self, node: str, patterns: str) -> None:
        """Copy the files and directories that the shell *patterns* match on *node*."""
        for path in self.shell(node, f"find {patterns} -type f").splitlines():
            code, content, error = self.lab.exec(node, ("cat", path))
            assert code == 0, error
            self.store(path, content)

    def copy_run(self, node: str, run: str) -> None:
        self.copy(node, f"{BASE}/runs/{run}/header {BASE}/runs/{run}/journal")

    def store(self, path: str, content: bytes) -> None:
        target = self.release / "node" / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(content)


def run_restore_test(writer: Writer) -> None:
    writer.shell("pve01", "qm create 150 --name app --memory 64 --scsi0 local-zfs:1 && vzdump 150 --storage local")
    writer.shell("pve01", f'systemd-run sh -c "{_COPY_TEST_STATE}"')
    writer.change("guest.restore", "150", "--test")
    writer.store(f"{BASE}/restore-test/state.json", writer.shell("pve01", "grep . /root/state").encode())
    writer.copy("pve01", "/etc/pve/pvefleet-restore-tests")


def take_over_guest(writer: Writer) -> None:
    """Restore a guest of a lost site under a new VMID. The guest is not started, so it stays held for that site."""
    writer.shell("pve01", _BACKUP_OF_LOST_SITE)
    hosts = writer.lab.hosts_toml.with_name("two-sites.toml")
    hosts.write_text(writer.lab.hosts_toml.read_text() + _LOST_SITE.format(block=writer.lab.spec.block))
    standby = replace(writer, env={**writer.env, "PVEFLEET_HOSTS": str(hosts)})
    standby.change("guest.restore", "160", "--from", "lost", "--as", "260", "--to", "pve01", "--start", "none")
    writer.copy("pve01", "/etc/pve/pvefleet-takeovers")


def roll_back_guest(writer: Writer) -> None:
    """Store the journal of a rollback, which records the identity and the content of a guest and its snapshot."""
    writer.change("snapshot.create", "150", "one")
    writer.copy_run("pve01", writer.change("snapshot.rollback", "150", "one"))


def let_revert_timer_fire(writer: Writer) -> None:
    """Kill a link test while it blocks the link, and store the lease and the run after its timer has fired."""
    argv = ("cluster.test-link", "--link", "1", "--node", "pve02", "--disarm-ha", "--yes")
    running = FabProcess(writer.lab.hosts_toml, Path(writer.env["PVEFLEET_STATE"], "killed"), *argv)
    running.until("drop/pve02", "intent")
    wait_for_script(writer.lab, "pve02", "nft list tables | grep .")
    running.kill()
    fired = wait_for_script(writer.lab, "pve02", f"ls {BASE}/runs/*/fired", 120).strip()
    run = fired.removesuffix("/fired")
    writer.copy("pve02", f"{BASE}/lease {run}/header {run}/journal {fired}")
    writer.fab("run.clean", "--run", Path(run).name, "--yes")


def download_backup(writer: Writer) -> None:
    writer.shell("pve01", _STORAGE_KEY + _BACKUP_JOBS)
    writer.shell("pve02", "mkdir -p /etc/network; cat >/etc/network/interfaces; qm set 101 --onboot 1", _INTERFACES)
    passphrase, downloads = writer.release / "passphrase", Path(writer.env["PVEFLEET_STATE"], "downloads")
    passphrase.write_text("example passphrase\n")
    writer.fab("cluster.backup", "--to", downloads, "--passphrase-file", passphrase, "--keep", "30")
    writer.copy("pve01", f"{BASE}/exported-keys /etc/pve/priv/storage")


def download_without_secrets(writer: Writer) -> None:
    """Store a download and an encrypted copy of one file. Private keys, even the lab's, stay out of the repository."""
    downloads = Path(writer.env["PVEFLEET_STATE"], "without-secrets")
    writer.fab("cluster.backup", "--to", downloads)
    (file,) = shutil.copytree(downloads, writer.release / "downloads").glob("*/pve01.tar.gz")
    passphrase = (writer.release / "passphrase").read_bytes().strip()
    (writer.release / "pve01.tar.gz.enc").write_bytes(encrypt(file.read_bytes(), passphrase))


def alert_and_repair_database(writer: Writer) -> None:
    hosts = writer.lab.hosts_toml
    settings = re.sub(r"(?m)^policy\b.*\n", "", hosts.read_text())
    hosts.write_text(f"{settings}\n[clusters.lab.policy]\n{_OBJECTIVES}")
    hosts.with_name("alerts.toml").touch(0o600)
    hosts.with_name("alerts.toml").write_text(_ALERTS)
    shutil.copy(writer.release / "waivers.toml", hosts.parent)
    writer.fab("node.install", "--yes")
    writer.fab("node.prepare", "pve03", "--yes")
    damage = "systemctl stop pve-cluster && python3 - bad-page /var/lib/pve-cluster/config.db"
    writer.shell("pve03", f"{damage} && ! systemctl start pve-cluster", getsource(database_faults))
    wait_for_script(writer.lab, "pve01", f"pvefleet node.record --alerts; sleep 5; ls {BASE}/alerts/*/*.json", 120)
    writer.copy("pve01", f"{BASE}/alerts {BASE}/agent/version {BASE}/agent/waivers.toml {BASE}/agent/objectives.json")
    run = writer.change("node.repair-db", "pve03")
    writer.copy("pve03", f"{BASE}/database-repairs/*/state")
    writer.copy("pve03", f"{BASE}/runs/{run}/expected")


def shut_down_cluster(writer: Writer) -> None:
    lab = writer.lab
    writer.shell("pve01", "systemd-run pvefleet cluster.shutdown --emergency --deadline 120 --auto-start --confirm lab")
    assert wait_until(lambda: {node["state"] for node in lab.status()["nodes"]} == {"off"}, 200)
    lab.start("pve02")
    run = wait_for_script(lab, "pve02", f"cat {BASE}/last-shutdown").split()[0]
    writer.copy("pve02", f"{BASE}/last-shutdown {BASE}/runs/{run}")


def restore_node(writer: Writer) -> None:
    """Restore pve02 without its guests' disks, while the other nodes are off."""
    scenes.reinstall(writer.lab, "pve02")
    (backup,) = Path(writer.env["PVEFLEET_STATE"], "downloads").iterdir()
    off = ("--off", "pve01=unplugged", "--off", "pve03=unplugged")
    writer.change("node.restore", "pve02", backup, "--passphrase-file", writer.release / "passphrase", *off)
    writer.copy(
        "pve02", f"{BASE}/restore/state.json /etc/pve/pvefleet-restored-from /etc/pve/pvefleet-held-guests.json"
    )
    writer.copy("pve02", "/etc/pve/nodes/*/*/*.conf /etc/pve/ha/resources.cfg /etc/pve/replication.cfg")
    writer.copy("pve02", "/etc/pve/user.cfg /etc/pve/jobs.cfg /etc/pve/vzdump.cron")


SCENARIOS = (
    take_over_guest,
    roll_back_guest,
    let_revert_timer_fire,
    download_backup,
    download_without_secrets,
    alert_and_repair_database,
    shut_down_cluster,
    restore_node,
)
