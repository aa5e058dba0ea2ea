# Run the native restore. If it fails, put the original's configuration and firewall rules back.
# It follows common.sh and attempts.sh.
#
# The native restore overwrites the guest's firewall rules. If it fails, pct deletes them, and qmrestore leaves a
# placeholder configuration, which may have an identity and the backup's identity as a pending change.
# A cloud-init volume has a fixed name, and no data: Proxmox VE generates its content at each start.
#
# $1       the path of the new configuration
# $2       the path of the configuration to set aside; may be empty
# $3       one line "STORAGE POOL" for each target storage
# $4       the storage on which to free the old cloud-init volume; may be empty
# $5       the command that applies the settings after the restore
# $6 $7    the archive and its size; the size 0 turns the progress report off
# $8 ...   the native restore command
# TASKS    the directory of the tasks and receipts
# REFUSED  the exit status of a refusal
# Functions: start_progress, stop_progress
# shellcheck disable=SC2154 # common.sh and attempts.sh set $id, $aside, $marker and $has_leftovers.

config=$1 old=$2 targets=$3 cloudinit=$4 settings=$5 archive=$6 bytes=$7 firewall=/etc/pve/firewall/$id.fw
shift 7
require_stopped
clear_failed_attempts "$config"
before=$(list_targets "$targets") || exit "$REFUSED"
if [ -n "$old" ] && [ -e "$old" ]; then set_aside "$old" "$id.conf" || exit "$REFUSED"; fi
require_no_config
if [ -e "$firewall" ] && [ ! -e "$aside/$id.fw" ]; then
  { mkdir -p "$aside" || [ -d "$aside" ]; } && cp "$firewall" "$aside/$id.fw" || exit
fi
rm -rf "$TASKS"/restored-"$id"-* "$TASKS"/returned-"$id"-*
write_marker "$before" || exit
if [ -n "$cloudinit" ]; then
  for volume in $(pvesm list "$cloudinit" --vmid "$id" | grep -oE "^[^ ]*[:/]vm-$id-cloudinit(\.[a-z0-9]+)? "); do
    pvesm free "$volume"
  done
fi
start_progress "$archive" "$bytes"
"$@"
status=$?
stop_progress
if [ $status = 0 ] && eval "$settings"; then
  receipt restored && exec rm -rf "$marker" "$TASKS"/verified-"$id"-*
  exit 1
fi
grep -qsvxE '(memory: 128|meta: .*|\[PENDING\])?' "$config"
[ $? != 1 ] || rm "$config"
[ ! -e "$config" ] && keep_leftovers "$marker" || exit 1
rm "$marker"
if [ -e "$aside/$id.fw" ]; then cp "$aside/$id.fw" "$firewall"; else rm -f "$firewall"; fi || exit 1
[ -z "$old" ] || [ ! -e "$aside/$id.conf" ] || mv "$aside/$id.conf" "$old" || exit 1
[ -z "$has_leftovers" ] || exit 1
exit "$REFUSED"
