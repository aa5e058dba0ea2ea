# List the volumes and snapshots on each non-ZFS storage. The line "whole" follows a storage that was read completely.
#
# SELECT_STORAGES  the awk program that prints one row for each storage to read

cd /etc/pve || exit 3
own=$(readlink local) && own=${own#nodes/} && [ -n "$own" ] || exit 3
config=
[ ! -e storage.cfg ] || config=$(cat storage.cfg) || exit 3
seconds=$((5 * ${slowdown:-1}))
# Proxmox VE provides the storage "local" even if storage.cfg lacks it or does not exist.
local=/var/lib/vz
[ -d "$local/images" ] || local=
files() {
  # An unmounted share has no such directory, and must not be mistaken for a storage without snapshots.
  found=$(cd "$1/images" && timeout "$seconds" find . -mindepth 2 -maxdepth 2 -printf '%P\n') || return
  [ -n "$found" ] || return 0
  echo "$found" | sed 's/^/name\t/'
  [ -z "$2" ] || return 0
  echo "$found" | { grep '\.qcow2$' || :; } | while read -r file; do
    tags=$(timeout "$seconds" qemu-img snapshot -U -l "$1/images/$file") || exit
    echo "$tags" | awk -v file="$file" 'NR > 2 {print "inside\t" file "\t" $2}'
  done
}
logical() {
  found=$(timeout "$seconds" lvs --noheadings -o lv_name ${2:+-S "pool_lv=$2"} "$1") || return
  echo "$found" | sed -n 's/^ *\([^ ]\)/name\t\1/p'
}
free_space() {
  timeout "$seconds" vgs --noheadings --units b --nosuffix -o vg_free "$1" | awk '{print "free\t" $1}'
}
ceph() {
  conf=/etc/pve/priv/ceph/$1.conf key=/etc/pve/priv/ceph/$1.keyring user=${2:-admin} monitors=$3 within=$4
  [ -r "$conf" ] || conf=/etc/pve/ceph.conf
  set -- -p "${5:-rbd}"
  [ ! -r "$conf" ] || set -- "$@" -c "$conf"
  [ -z "$within" ] || set -- "$@" --namespace "$within"
  [ -z "$monitors" ] || set -- "$@" -m "$monitors"
  [ ! -r "$key" ] || set -- "$@" -n "client.$user" --keyring "$key"
  printf 'option\t%s\n' "$@"
  found=$(timeout "$seconds" rbd "$@" ls -l) || return
  echo "$found" | awk 'NR > 1 {print "name\t" $1}'
}
printf '%s\n' "$config" | awk -v own="$own" -v implied="$local" "$SELECT_STORAGES" |
while IFS='|' read -r type id chain wipe user monitors within place; do
  case $type in zfspool | iscsi | iscsidirect | pbs | esxi) continue ;; esac
  printf 'storage\t%s\t%s\n' "$id" "$type"
  [ "$type $wipe" != "lvm wipe" ] || free_space "$place" </dev/null 2>/dev/null
  case $type in
  dir | nfs | cifs | cephfs | glusterfs | btrfs) files "${place:-/mnt/pve/$id}" "$chain" ;;
  lvm | lvmthin) logical "$place" "$within" ;;
  rbd) ceph "$id" "$user" "$monitors" "$within" "$place" ;;
  *) false ;;
  esac </dev/null 2>/dev/null && echo whole
done
exit 0
