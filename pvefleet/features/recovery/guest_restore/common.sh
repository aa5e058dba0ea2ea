# The start of every script of a restore. It removes the first two positional arguments.
#
# $1       the VMID
# $2       the key of the restore
# ASIDE    the directory for the configurations that restores have replaced
# TASKS    the directory of the tasks and receipts
# REFUSED  the exit status of a refusal
# Functions: note
# shellcheck disable=SC2153 # $ASIDE is an argument.
# shellcheck disable=SC2034 # The scripts that follow use $marker.

set -u
id=$1 key=$2 aside=$ASIDE/$2 marker=$TASKS/.restore-$1-$2
shift 2
refuse() { echo "$1"; exit "$REFUSED"; }
receipt() { note "$1-$id-$key" && echo 0 >"$TASKS/$1-$id-$key/exit"; }
require_stopped() {
  pid=
  { read -r pid <"/run/qemu-server/$id.pid"; } 2>/dev/null
  if { [ -n "$pid" ] && grep -qsazx -- "$id" "/proc/$pid/cmdline"; } ||
    grep -qs "@/var/lib/lxc/$id/command" /proc/net/unix; then
    refuse "guest $id is running"
  fi
}
require_no_config() {
  [ -d /etc/pve/nodes ] || refuse "/etc/pve is not mounted"
  for file in /etc/pve/nodes/*/qemu-server/"$id.conf" /etc/pve/nodes/*/lxc/"$id.conf"; do
    [ ! -e "$file" ] || refuse "guest $id has a configuration: $file"
  done
}
set_aside() {
  kept=$aside/$2 number=1
  while [ -e "$kept" ]; do number=$((number + 1)) kept=$aside/$2.$number; done
  { mkdir -p "$aside" || [ -d "$aside" ]; } && mv "$1" "$kept"
}
