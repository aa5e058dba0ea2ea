# Complete an interrupted join: start corosync, wait for /etc/pve, and create the node's certificates.
#
# $1           pvefleet's public key as TYPE BASE64, or empty if it is unknown
# $2           the address of a member from which corosync.conf can be fetched
# $3...        that member's host keys. They are pinned first, because a join through the API has not pinned them.
# JOIN_UNIT    the unit of the detached pvecm add
# SINGLE_READ  the command that reads a file in /etc/pve
# Needs open_spare, close_spare and pin_host_keys.

set -u
key=$1 address=$2
shift 2
pin_host_keys "$address" "$@"
local_conf=/etc/corosync/corosync.conf
open_spare "$key"
if ! systemctl is-active --quiet corosync; then
  # corosync.conf changed during the join, and corosync exits if its copy is older than that of the other nodes.
  # shellcheck disable=SC2086 # SINGLE_READ is a command with arguments.
  (umask 022; timeout 20 ssh -o BatchMode=yes "root@$address" \
    $SINGLE_READ if=/etc/pve/corosync.conf >"$local_conf.pvefleet" </dev/null) &&
    corosync -t -c "$local_conf.pvefleet" && sync "$local_conf.pvefleet" && mv -T "$local_conf.pvefleet" "$local_conf"
  rm -f "$local_conf.pvefleet"
  systemctl reset-failed corosync
  systemctl restart corosync
fi
tries=60
until [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || { echo "/etc/pve is not writable"; exit 1; }
  sleep 1
done
# A pvecm add that was waiting for quorum now continues. Give it time to finish.
tries=30
while [ "$tries" -gt 0 ] && systemctl is-active --quiet "$JOIN_UNIT"; do
  tries=$((tries - 1))
  sleep 1
done
pvecm updatecerts || exit 1
systemctl try-restart pveproxy pvedaemon
close_spare "$key"
