# Make a node standalone. This is a single script because the SSH login keys are stored in pmxcfs.
#
# A node is standalone and can join again once corosync.conf, the authkey and the other nodes' directories are deleted.
# Configuration that would affect the other nodes is deleted before any service can read it. Otherwise, as soon as the
# node is quorate on its own, its CRM would consider the other nodes dead and recover their guests, and replication
# would overwrite their replicas.
#
# Local mode is quorum too, and the startall task of the last boot may be waiting for it. The local pmxcfs therefore
# runs in its own mount namespace, where no other process sees /etc/pve. corosync.conf is deleted only after onboot is
# cleared and the shared storages are disabled, so that no interruption leaves a quorate node without these changes.
#
# The script runs through systemd, which expands a dollar sign followed by a brace. Do not use that syntax here.
#
# $1              the VMIDs, separated by commas, of other nodes' guests whose configuration may be deleted
# $2...           the storages to disable because the cluster also uses them
# ONBOOT_OFF      the VMIDs, separated by spaces, of the node's guests that must not start at boot
# LOGIN_KEYS      the public keys, in base64 and separated by spaces, that stay authorized
# DROP_ROOT_KEYS  if not empty, remove the other members' root keys
# GUARD_SECONDS   the time after which a timer starts pve-cluster, in case this script is killed
# JOIN_UNIT       the unit of a detached join
# DELETED_FILES   the files to delete, relative to /etc/pve
# AGENT_KEYS, AGENT_KEY_PREFIX     the agent's authorized_keys file, and the start of its keys' comments
# BLACK_BOX_UNIT, BLACK_BOX_FILES  the unit and the paths of the black box
# ALERT_FILES     the paths of the alert settings
# REFUSED         the exit status if nothing was removed
# Needs arm_run_timer and remove_metrics.

set -u
deletable=$1
shift
pve=/etc/pve
own_name=$(uname -n | cut -d . -f 1)
[ -n "$own_name" ] || { echo "could not determine the hostname of this node"; exit "$REFUSED"; }
# Protect guest configurations that appeared after planning and were not found on any other node.
unproven() {
  [ -d "$pve/nodes" ] || return 0
  set -- '(' -path '*/qemu-server/*' -o -path '*/lxc/*' ')'
  files=$(timeout 20 find "$pve/nodes" -mindepth 3 -name '*.conf' "$@") || return 1
  printf '%s\n' "$files" | awk -F / -v own="$own_name" -v known="$deletable" '
    BEGIN { split(known, numbers, ","); for (i in numbers) may_go[numbers[i] ".conf"] }
    NF > 2 && $(NF - 2) != own && !($(NF) in may_go)'
}
refuse() {
  echo "guest configuration $(echo "$1" | sed 's|^/proc/[0-9]*/root||; q') was not found on any other node; nothing was removed"
  exit "$REFUSED"
}
pmxcfs_runs() { pid=$(cat /run/pve-cluster.pid 2>/dev/null) && grep -qsx pmxcfs "/proc/$pid/comm"; }
pmxcfs_has_ended() { ! pmxcfs_runs && ! mountpoint -q /etc/pve; }
mounted_privately() { pmxcfs_runs && pve=/proc/$pid/root/etc/pve && [ -L "$pve/local" ]; }
writable() { [ "$(stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }
wait_until() {
  tries=60
  until "$1"; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || return 1
    sleep 0.5
  done
}
fail() { echo "$1"; exit 1; }
stop_local_pmxcfs() {
  ! pmxcfs_runs || kill "$pid"
  wait_until pmxcfs_has_ended
}
# SSH logins need pmxcfs, so restart it however this script ends.
restart_pmxcfs() {
  stop_local_pmxcfs
  systemctl reset-failed pve-cluster corosync 2>/dev/null
  systemctl start pve-cluster
}
# drop_keys FILE MARK: remove the keys whose comment is MARK followed by the name of another member.
drop_keys() {
  [ -s "$1" ] || return 0
  (umask 077; awk -v mark="$2" -v own="$own_name" -v members=" $members " -v keep="$LOGIN_KEYS" '
    BEGIN { split(keep, keys, " "); for (i in keys) login[keys[i]] }
    { name = substr($(NF), length(mark) + 1); sub(/[.].*/, "", name) }
    index($(NF), mark) != 1 || name == own || $(NF - (NF > 1)) in login { print; next }
    mark == "root@" && !index(members, " " name " ")' "$1" >"$1.pvefleet") && mv -T "$1.pvefleet" "$1"
}
# qm set and pct set refuse a locked guest, but startall removes a backup lock. A snapshot would bring onboot back.
clear_onboot() {
  [ -e "$1" ] || return 0
  sed '/^onboot:/d' "$1" >"$1.pvefleet" && mv -T "$1.pvefleet" "$1"
}
# This finds nothing if pmxcfs is down. The check is repeated once pmxcfs runs in local mode.
found=$(unproven)
[ -z "$found" ] || refuse "$found"
arm_run_timer "separate/$own_name" pmxcfs-started pvefleet-reset-guard "$GUARD_SECONDS" systemctl start pve-cluster || exit 1
trap restart_pmxcfs EXIT
trap 'exit 1' HUP INT TERM
# Stop a join that is still waiting for quorum: it would continue once this node is quorate on its own.
systemctl stop "$JOIN_UNIT" 2>/dev/null
echo "stopping the cluster services"
systemctl stop pvescheduler pve-ha-lrm pve-ha-crm
systemctl stop pve-cluster corosync
# Stop a local-mode pmxcfs left behind by an earlier attempt.
stop_local_pmxcfs || fail "cannot unmount /etc/pve"
echo "starting pmxcfs in local mode"
# shellcheck disable=SC2015
unshare --mount pmxcfs -l && wait_until mounted_privately || fail "cannot start pmxcfs in local mode"
found=$(unproven) || fail "/etc/pve/nodes could not be read"
if [ -n "$found" ]; then
  restart_pmxcfs
  trap - EXIT
  systemctl start corosync pve-ha-crm pve-ha-lrm pvescheduler
  systemctl stop pvefleet-reset-guard.timer
  refuse "$found"
fi
for vmid in $ONBOOT_OFF; do
  for directory in qemu-server lxc; do
    clear_onboot "$pve/nodes/$own_name/$directory/$vmid.conf" || fail "cannot clear onboot of guest $vmid"
  done
done
for storage in "$@"; do
  nsenter --mount --target "$pid" pvesm set "$storage" --disable 1 || fail "cannot disable storage $storage"
done
# Delete the keys before the other files: a second attempt could no longer tell who the members were.
members=$({ ls "$pve/nodes"; sed -n 's/^[[:space:]]*name://p' /etc/corosync/corosync.conf; } 2>/dev/null | xargs)
drop_keys "$AGENT_KEYS" "$AGENT_KEY_PREFIX" || fail "cannot remove the pvefleet agent's SSH keys"
[ -z "$DROP_ROOT_KEYS" ] || drop_keys "$pve/priv/authorized_keys" root@ || fail "cannot remove the members' root keys"
rm -f "$pve/corosync.conf" "$pve/ha/manager_status" "$pve/ha/crm_commands" || fail "/etc/pve is not writable"
for file in $DELETED_FILES; do rm -f "$pve/$file"; done
find "$pve/nodes" -mindepth 1 -maxdepth 1 -type d ! -name "$own_name" -exec rm -r '{}' +
systemctl stop "$BLACK_BOX_UNIT.service" 2>/dev/null
# shellcheck disable=SC2086 # A list of paths.
rm -rf $BLACK_BOX_FILES || fail "cannot remove the black box"
remove_metrics
# shellcheck disable=SC2086 # A list of paths.
rm -rf $ALERT_FILES || fail "cannot remove the alert settings"
# Keep a QNetd server on this node: it serves another cluster.
find /etc/corosync -mindepth 1 ! -path '/etc/corosync/uidgid.d*' ! -path '/etc/corosync/qnetd*' -delete
find /var/lib/corosync -mindepth 1 -delete
trap - EXIT
echo "starting the node in standalone mode"
restart_pmxcfs
wait_until writable || fail "/etc/pve is not writable"
# A join was interrupted after it had created an empty database, but before the database was filled.
if [ ! -d "/etc/pve/nodes/$own_name" ]; then
  pvecm updatecerts || fail "pvecm updatecerts could not recreate the node's files in /etc/pve"
  systemctl reload-or-restart pveproxy pvedaemon
fi
systemctl start pve-ha-crm pve-ha-lrm pvescheduler
systemctl stop pvefleet-reset-guard.timer
echo "the node is now standalone"
