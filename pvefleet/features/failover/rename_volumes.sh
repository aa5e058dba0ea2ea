# Rename the volumes of one guest. They belong together, so the renames are reverted if one fails.
#
# $1       the VMID. The script refuses if this node owns the guest, because the guest is then using its disks.
# $2...    three arguments for each volume: its old name, its new name, and its new reservation ("-" to keep it).
# REFUSED  the exit status if nothing was changed
# Needs volume_names.sh.

set -u
id=$1
shift
[ -d /etc/pve/nodes ] || { echo "/etc/pve is not mounted, so the owner of guest $id is unknown"; exit "$REFUSED"; }
if ls /etc/pve/local/*/"$id.conf" >/dev/null 2>&1; then echo "guest $id is owned by this node"; exit "$REFUSED"; fi
rename() { case $1 in /dev/*) lvrename "$1" "$2" ;; *) zfs rename "$1" "$2" ;; esac; }
status=$REFUSED
rename_all() {
  [ $# -ge 3 ] || return 0
  local old="$1" new="$2" reservation="$3"
  shift 3
  if error=$(rename "$old" "$new" 2>&1); then
    rename_all "$@" || { rename "$new" "$old" || status=1; return 1; }
  else
    # An interrupted attempt may have renamed the volume.
    ! exists "$old" && exists "$new" && status=1 && rename_all "$@" || return 1
  fi
  [ "$reservation" = - ] || zfs set "refreservation=$reservation" "$new" || :
}
rename_all "$@" && exit
case $error in
*busy*) echo "$error; end the processes that use the volume (fuser -vm PATH), and run the command again" ;;
*) echo "$error" ;;
esac
exit "$status"
