"""The script that makes a node standalone. It is a single script because the SSH login keys are stored in pmxcfs.

A node is standalone and can join again once corosync.conf, the authkey and the other nodes' directories are deleted.
Configuration that would affect the other nodes is deleted before any service can read it. Otherwise, as soon as the
node is quorate on its own, its CRM would consider the other nodes dead and recover their guests, and replication would
overwrite their replicas.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pvefleet.access.prepare.local_key import KEYS_DIR
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts import black_box
from pvefleet.facts.alerts import ALERTS_DIRECTORY, OBJECTIVES_FILE, REMOVE_METRICS, WAIVERS_FILE
from pvefleet.facts.detached import UNIT
from pvefleet.membership import join_checks as joining
from pvefleet.membership.reset_checks import DELETED_FILES, RESET_TASK

RESET_TIMEOUT = 180.0
"""Timeout of the script. Stopping the services has taken up to 22 s, and the LRM can be slow to stop."""
_GUARD_UNIT = "pvefleet-reset-guard"

# The script runs through systemd, which expands a dollar sign followed by a brace. Do not use that syntax here.
_RESET = f"""\
set -u
known=$1
shift
own=$(uname -n | cut -d . -f 1)
[ -n "$own" ] || {{ echo "could not determine the hostname of this node"; exit {REFUSED}; }}
# Protect guest configurations that appeared after planning and were not found on any other node.
unproven() {{
  [ -d /etc/pve/nodes ] || return 0
  set -- '(' -path '*/qemu-server/*' -o -path '*/lxc/*' ')'
  files=$(timeout 20 find /etc/pve/nodes -mindepth 3 -name '*.conf' "$@") || return 1
  printf '%s\n' "$files" | awk -F / -v own="$own" -v known="$known" '
    BEGIN {{ split(known, numbers, ","); for (i in numbers) may_go[numbers[i] ".conf"] }}
    NF > 2 && $(NF - 2) != own && !($NF in may_go)'
}}
refuse() {{
  echo "guest configuration $(echo "$1" | head -n 1) was not found on any other node; nothing was removed"
  exit {REFUSED}
}}
mounted() {{ mountpoint -q /etc/pve; }}
unmounted() {{ ! mounted; }}
writable() {{ [ "$(stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }}
until_it() {{
  tries=60
  until "$1"; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || return 1
    sleep 0.5
  done
}}
fail() {{ echo "$1"; exit 1; }}
local_ends() {{
  ! mounted || kill "$(cat /run/pve-cluster.pid)"
  until_it unmounted
}}
# SSH logins need pmxcfs, so restart it however this script ends.
back() {{
  local_ends
  systemctl reset-failed pve-cluster corosync 2>/dev/null
  systemctl start pve-cluster
}}
# drop_keys FILE MARK: remove the keys whose comment is MARK followed by the name of another member.
drop_keys() {{
  [ -s "$1" ] || return 0
  (umask 077; awk -v mark="$2" -v own="$own" -v members=" $members " -v keep="$login_keys" '
    BEGIN {{ split(keep, keys, " "); for (i in keys) login[keys[i]] }}
    {{ name = substr($NF, length(mark) + 1); sub(/[.].*/, "", name) }}
    index($NF, mark) != 1 || name == own || $(NF - (NF > 1)) in login {{ print; next }}
    mark == "root@" && !index(members, " " name " ")' "$1" >"$1.pvefleet") && mv -T "$1.pvefleet" "$1"
}}
# This finds nothing if pmxcfs is down. The check is repeated once pmxcfs runs in local mode.
found=$(unproven)
[ -z "$found" ] || refuse "$found"
systemctl stop {_GUARD_UNIT}.timer 2>/dev/null
systemd-run --quiet --collect --unit={_GUARD_UNIT} --on-active={RESET_TIMEOUT + 20:.0f} systemctl \
start pve-cluster || exit 1
trap back EXIT
trap 'exit 1' HUP INT TERM
# Stop a join that is still waiting for quorum: it would continue once this node is quorate on its own.
systemctl stop {UNIT}{joining.JOIN_TASK} 2>/dev/null
echo "stopping the cluster services"
systemctl stop pvescheduler pve-ha-lrm pve-ha-crm
systemctl stop pve-cluster corosync
# Stop a local-mode pmxcfs left behind by an earlier attempt.
local_ends || fail "cannot unmount /etc/pve"
echo "starting pmxcfs in local mode"
pmxcfs -l && until_it mounted || fail "cannot start pmxcfs in local mode"
found=$(unproven) || fail "/etc/pve/nodes could not be read"
if [ -n "$found" ]; then
  back
  trap - EXIT
  systemctl start corosync pve-ha-crm pve-ha-lrm pvescheduler
  systemctl stop {_GUARD_UNIT}.timer
  refuse "$found"
fi
# The keys go first: a second attempt could no longer tell who the members were.
members=$({{ ls /etc/pve/nodes; sed -n 's/^[[:space:]]*name://p' /etc/corosync/corosync.conf; }} 2>/dev/null | xargs)
drop_keys {KEYS_DIR}/authorized_keys.root {black_box.KEY_COMMENT_PREFIX} || fail "cannot remove the \
pvefleet agent's SSH keys"
[ -z "$drop_root_keys" ] || drop_keys /etc/pve/priv/authorized_keys root@ || fail "cannot remove the members' root keys"
rm -f /etc/pve/corosync.conf /etc/pve/ha/manager_status /etc/pve/ha/crm_commands || fail "/etc/pve is not writable"
for file in {" ".join(DELETED_FILES)}; do rm -f "/etc/pve/$file"; done
find /etc/pve/nodes -mindepth 1 -maxdepth 1 -type d ! -name "$own" -exec rm -r '{{}}' +
systemctl stop {black_box.UNIT}.service 2>/dev/null
rm -rf {black_box.FOLDER}/blackbox.zip {black_box.LAST_SEEN} {black_box.PEERS} || fail "cannot remove the black box"
{REMOVE_METRICS}
rm -rf {ALERTS_DIRECTORY} {WAIVERS_FILE} {OBJECTIVES_FILE} || fail "cannot remove the alert settings"
# Keep a QNetd server on this node: it serves another cluster.
find /etc/corosync -mindepth 1 ! -path '/etc/corosync/uidgid.d*' ! -path '/etc/corosync/qnetd*' -delete
find /var/lib/corosync -mindepth 1 -delete
trap - EXIT
echo "starting the node in standalone mode"
back
until_it writable || fail "/etc/pve is not writable"
# A join was interrupted after it had created an empty database, but before the database was filled.
if [ ! -d "/etc/pve/nodes/$own" ]; then
  pvecm updatecerts || fail "pvecm updatecerts could not recreate the node's files in /etc/pve"
  systemctl reload-or-restart pveproxy pvedaemon
fi
for storage in "$@"; do pvesm set "$storage" --disable 1 || fail "cannot disable storage $storage"; done
systemctl start pve-ha-crm pve-ha-lrm pvescheduler
systemctl stop {_GUARD_UNIT}.timer
echo "the node is now standalone"
"""


def start_reset(
    node: str, storages: Sequence[str], deletable_guests: Sequence[int] = (), login_keys: Sequence[str] | None = None
) -> Command:
    """Return the command that starts the script as a detached task. The script refuses before it stops any service.

    *storages* are disabled because the cluster also uses them. *deletable_guests* lists other nodes' guests whose
    configuration may be deleted because it was found on another node. For *login_keys*, see ``ResetNode``.
    """
    settings = (
        f"login_keys={shlex.quote(' '.join(login_keys or ()))} drop_root_keys={'' if login_keys is None else 1}\n"
    )
    argv = ("/bin/sh", "-c", settings + _RESET, "pvefleet-separate", ",".join(map(str, deletable_guests)), *storages)
    note = (
        "stop pve-cluster and corosync; pmxcfs -l; remove corosync.conf, authkey, the other nodes' directories and "
        "root keys, the black box and the alert settings; start pve-cluster"
    )
    return detached.start(node, RESET_TASK, argv, seconds=RESET_TIMEOUT, note=note)
