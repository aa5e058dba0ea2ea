# Prepare a guest's disks on the node that takes it over. A repetition continues an interrupted attempt.
#
# $1     the VMID
# $2     the guest's HA resource ID, or an empty string
# $3     the task record that a success leaves
# $4     "rollback" returns the disks to the snapshot. "keep" leaves their data as it is, and saves it in the snapshot.
# $5     the snapshot
# $6...  for each disk, its dataset. For "keep", also the dataset that has its data now, and a free name for a dataset
#        that has taken the disk's name since the salvage. A name /dev/GROUP/NAME is that of a thin logical volume.
# REFUSED  the exit status if nothing was changed
# Needs RECORD_SUCCESS_FUNCTION, held and volume_names.sh.

id=$1 sid=$2 record=$3 action=$4 snapshot=$5
shift 5
[ -d /etc/pve/nodes ] || { echo "/etc/pve is not mounted, so the owner of guest $id is unknown"; exit "$REFUSED"; }
if held "$sid"; then echo "HA still manages $sid"; exit "$REFUSED"; fi
if ls /etc/pve/local/*/"$id.conf" >/dev/null 2>&1; then echo "guest $id is already on this node"; exit "$REFUSED"; fi
rename() { case $1 in /dev/*) lvrename "$1" "$2" ;; *) zfs rename "$1" "$2" ;; esac; }
save() {
  case $1 in
  /dev/*) exists "${1%/*}/$snapshot-${1##*/}" || lvcreate -s -n "$snapshot-${1##*/}" "$1" ;;
  *) exists "$1@$snapshot" || zfs snapshot "$1@$snapshot" ;;
  esac
}
# If one disk fails, the others get their salvaged names back, because a copy is complete only under one kind of name.
keep() {
  [ $# -ge 3 ] || return 0
  local disk="$1" source="$2" aside="$3"
  shift 3
  if [ "$source" != "$disk" ] && exists "$source"; then
    ! exists "$disk" || rename "$disk" "$aside" || return
    rename "$source" "$disk" || return
  fi
  save "$disk" && keep "$@" && return
  [ "$source" = "$disk" ] || rename "$disk" "$source"
  return 1
}
if [ "$action" = keep ]; then
  keep "$@" || exit
else
  for disk; do zfs rollback -r "$disk@$snapshot" || exit; done
fi
note_success "$record"
