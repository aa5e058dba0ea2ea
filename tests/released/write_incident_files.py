"""Let a cluster suffer changes, a failed start and a dead node, and copy the files that a release stores about them.

The scenarios run in order on a lab of their own, and leave it unusable.
"""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from lab import scenes
from tests.released.reports import run_fab
from tests.released.write_node_files import BASE, Writer
from tests.support.fab_process import FabProcess, suspended
from tests.support.waiting import wait_for_script

_SETTINGS = r"""
set -e
secret=$1-madeup7x
mkdir -p /etc/restic /etc/network /etc/pve/firewall /etc/pve/priv/storage /etc/systemd/system
echo "restic-$secret" >/etc/restic/password
chmod 644 /etc/restic/password
printf '[Service]\nType=oneshot\nExecStart=/usr/bin/curl -u monitor:curl-%s http://127.0.0.1:9/ping\n' "$secret" \
  >/etc/systemd/system/ping-monitor.service
echo "API_PASSWORD=exporter-$secret" >/etc/default/exporter
echo "nas-$secret" >/etc/pve/priv/storage/nas.pw
printf '[RULES]\nIN ACCEPT -p tcp -dport 8443 # login firewall-%s\n' "$secret" >/etc/pve/firewall/105.fw
printf 'auto eth0\niface eth0 inet static\n\taddress 10.77.0.1/24\n\tmtu %s\n' "$2" >/etc/network/interfaces
container=/etc/pve/nodes/pve03/lxc/105.conf
text=$(grep -v '^lxc.environment' $container)
printf '%s\nlxc.environment.runtime: DB_LOGIN=container-%s\n' "$text" "$secret" >$container
qm set 103 --memory "$3"
"""
"""Each secret is made up and contains ``madeup7x``. The arguments are its generation, an MTU and a memory size."""
_NEW_STORAGE = "mkdir -p /srv/shared/nas/dump && pvesm add dir nas --path /srv/shared/nas --content backup --shared 1"
_BROKEN_HOOK = r"""
mkdir -p /var/lib/vz/snippets && printf '#!/bin/sh\nexit 1\n' >/var/lib/vz/snippets/hook.sh &&
chmod +x /var/lib/vz/snippets/hook.sh && qm create 170 --memory 64 && qm set 170 --hookscript local:snippets/hook.sh
"""
_OFF = ("--off", "pve02=unplugged")


def record_changes(writer: Writer) -> None:
    """Store the agent's record, and a recording, after ordinary settings and secrets have changed once."""
    scenes.shell(writer.lab, "pve01", _SETTINGS, "old", "1500", "1024")
    writer.fab("node.install", "--yes")
    # Without the timer, the next scans are the last ones.
    for node in writer.lab.names:
        writer.shell(node, "systemctl stop pvefleet-blackbox.timer")
    time.sleep(2)
    scenes.shell(writer.lab, "pve01", _SETTINGS + _NEW_STORAGE, "new", "9000", "2048")
    # The second scan finds no change, and writes only the times.
    for _ in range(2):
        writer.fab("node.record")
    writer.copy("pve01", f"{BASE}/changes {BASE}/agent/last-healthy.zip")
    writer.fab("cluster.changes", "pve01", "--record", writer.release / "recorded-changes")


def fail_step(writer: Writer) -> None:
    """Store the journal of a start that has failed."""
    writer.shell("pve01", _BROKEN_HOOK)
    completed = run_fab(writer.checkout, "guest.start", "170", "--yes", env=writer.env)
    assert completed.returncode in (20, 21), completed
    journal = writer.shell("pve01", f'grep -l \'"step":"failures"\' {BASE}/runs/*/journal').strip()
    writer.copy_run("pve01", Path(journal).parent.name)
    run_fab(writer.checkout, "run.clean", "--yes", env=writer.env)
    writer.shell("pve01", "qm destroy 170")


def rescue_guests(writer: Writer) -> None:
    """Let a node die while a started guest blocks its reboot. Fail that guest over, and restore another."""
    lab, state = writer.lab, Path(writer.env["PVEFLEET_STATE"])
    writer.shell("pve02", "pvesr run --id 101-0 && vzdump 104 --storage nas")
    reboot = FabProcess(lab.hosts_toml, state, "node.reboot", "pve02", "--confirm", "pve02", "--yes")
    stopped = reboot.until("", "intent")["run"]
    with suspended(reboot):
        writer.shell("pve02", "qm start 101")
    result = reboot.end()
    assert result[0] == 20, result
    writer.fab("node.record")
    scenes.power_off(lab, "pve02")

    failover = writer.change("guest.failover", "pve02", "--guests", "101", "--start", "onboot", *_OFF)
    restore = writer.change("guest.restore", "104", "--start", "none", *_OFF)
    writer.copy("pve01", "/etc/pve/pvefleet-owed-starts.json")
    for run in (stopped, failover):
        writer.copy_run("pve01", run)

    # A sign of life from outside the cluster revokes the statements.
    lab.cut("pve02")
    lab.start("pve02")
    wait_for_script(lab, "pve02", "systemctl is-active ssh", 120)
    refused = run_fab(writer.checkout, "guest.failover", "pve02", "--yes", *_OFF, env=writer.env)
    assert refused.returncode == 3, refused
    writer.copy_run("pve01", restore)
    (writer.release / "revoked-statements").mkdir()
    shutil.copy(state / "revoked-statements" / restore, writer.release / "revoked-statements")


SCENARIOS = (record_changes, fail_step, rescue_guests)
