"""The rollback timer, which restores the previous corosync.conf on a node unless it is cancelled in time.

The timer is armed on every node before a change and survives a reboot. When it fires, it runs rollback.sh.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.node_runtime.revert_timer import FIRED_PATH, RECORD_FIRED
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.commands import Command
from pvefleet.facts.host.health import TEST_CONF
from pvefleet.features.corosync.sources.fallback import FOLDER, UNIT, UNITS
from pvefleet.model.quorum.totem import ConfEdit

_SEPARATOR = "@@ pvefleet: the content that comes back @@"
_STAGE_TIMEOUT = 20.0
_ARM_TIMEOUT = 30.0

LOCK_FUNCTIONS = f"""\
lock=/etc/pve/priv/lock/file-corosync_conf
mine={FOLDER.rpartition("/")[0]}/file-corosync_conf
release() {{
  # Release only a lock that pvefleet took, identified by its mtime. This fails just after a partition.
  if [ -s "$mine" ] && [ "$(timeout 5 stat -c %Y "$lock" 2>/dev/null)" = "$(cat "$mine")" ]; then
    timeout 5 rmdir "$lock" 2>/dev/null || return 0
  fi
  rm -f "$mine"
}}
"""
"""Shell function that releases Proxmox VE's lock on corosync.conf if pvefleet holds it."""

_ROLLBACK_LOCAL = shell_script(__package__, "rollback_local.sh", FOLDER=FOLDER)
_ROLLBACK = shell_script(
    __package__, "rollback.sh", LOCK_FUNCTIONS, RECORD_FIRED, _ROLLBACK_LOCAL, FOLDER=FOLDER, UNIT=UNIT, UNITS=UNITS
)
_STAGE = shell_script(
    __package__, "stage_conf.sh", FIRED_PATH, TEST_CONF, FOLDER=FOLDER, SEPARATOR=_SEPARATOR, ROLLBACK=_ROLLBACK
)
_ARM = shell_script(__package__, "arm_rollback.sh", FOLDER=FOLDER, UNIT=UNIT, UNITS=UNITS)

_CANCEL = f"""\
set -u
if [ -d {FOLDER} ]; then
  exec 9>>{FOLDER}/busy
  flock -n 9 || {{ echo "an automatic rollback of corosync.conf is running"; exit 1; }}
fi
if [ -e {UNITS}/{UNIT}.timer ] || [ -e {UNITS}/{UNIT}.service ]; then
  systemctl -q disable {UNIT}.timer {UNIT}.service
  systemctl stop {UNIT}.timer {UNIT}.service
  rm -f {UNITS}/{UNIT}.timer {UNITS}/{UNIT}.service
  systemctl daemon-reload
fi
{LOCK_FUNCTIONS}release
# Remove the temporary file of a killed edit. corosync.conf itself is only ever replaced by a rename.
if [ -e {FOLDER}/new ] && timeout 5 cmp -s {FOLDER}/new /etc/pve/corosync.conf.new; then
  timeout 5 rm -f /etc/pve/corosync.conf.new
fi
rm -rf {FOLDER} {FOLDER}.new
sync {FOLDER.rpartition("/")[0]}
"""


def stage_command(node: str, edit: ConfEdit, ids: Sequence[int], links: int) -> Command:
    """Return the command that stages *edit* on *node*. For *ids* and *links*, see stage_conf.sh."""
    payload = f"{edit.text}{_SEPARATOR}\n{edit.revert}".encode()
    arguments = (str(edit.version), " ".join(map(str, ids)), str(links))
    note = f"stage corosync.conf version {edit.version} and its rollback file; corosync -t"
    argv = ("/bin/sh", "-c", _STAGE, "pvefleet-stage", *arguments)
    return Command(node, argv, _STAGE_TIMEOUT, payload, note, public_stdin=True)


def arm_command(node: str, seconds: int) -> Command:
    """Return the command that arms the rollback timer to fire after *seconds*, even across a reboot."""
    note = f"{UNIT}.timer: restore the previous corosync.conf in {seconds} s if the cluster is partitioned"
    return Command(node, ("/bin/sh", "-c", _ARM, "pvefleet-arm", str(seconds)), _ARM_TIMEOUT, note=note)


def cancel_command(node: str) -> Command:
    """Return the command that removes the rollback timer, unless a rollback is running."""
    return Command(node, ("/bin/sh", "-c", _CANCEL, "pvefleet-cancel"), _ARM_TIMEOUT, note=f"remove {UNIT}")
