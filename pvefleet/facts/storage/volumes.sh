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
# Print the first argument, a tab, and the JSON document in the second argument, as one line.
json_row() {
  printf '%s\t%s' "$1" "$2" | tr -d '\n'
  echo
}
tab=$(printf '\t')
files() {
  # An unmounted share has no such directory, and must not be mistaken for a storage without snapshots.
  found=$(cd "$1/images" && timeout "$seconds" find -L . -mindepth 2 -maxdepth 2 -printf '%P\n') || return
  [ -n "$found" ] || return 0
  printf '%s\n' "$found" | sed 's/^/name\t/'
  [ -z "$2" ] || return 0
  printf '%s\n' "$found" | { grep '\.qcow2$' || :; } | while read -r file; do
    info=$(timeout "$seconds" qemu-img info -U --output=json "$1/images/$file") || exit
    json_row "qemu-img$tab$file" "$info"
  done
}
logical() {
  found=$(timeout "$seconds" lvs --reportformat json -o lv_name,pool_lv "$1") || return
  json_row "lvs$tab$2" "$found"
}
free_space() {
  timeout "$seconds" vgs --noheadings --units b --nosuffix -o vg_free "$1" | awk '{print "free\t" $1}'
}
# rbd exits with 0 if it cannot open an image, and omits that image. With error 2, the image no longer exists.
rbd_images() {
  { errors=$(timeout "$seconds" rbd "$@" ls -l --format json 2>&1 >&3) || return; } 3>&1
  ! printf '%s\n' "$errors" | grep '^rbd: error opening' | grep -qv ': (2) '
}
ceph() {
  conf=/etc/pve/priv/ceph/$1.conf key=/etc/pve/priv/ceph/$1.keyring user=${2:-admin} monitors=$3 within=$4
  # Proxmox VE ignores the storage's own configuration unless the storage is in an external cluster.
  [ -n "$monitors" ] || conf=/etc/pve/ceph.conf
  set -- -p "${5:-rbd}"
  [ ! -r "$conf" ] || set -- "$@" -c "$conf"
  [ -z "$within" ] || set -- "$@" --namespace "$within"
  [ -z "$monitors" ] || set -- "$@" -m "$monitors"
  if [ -r "$key" ]; then
    set -- "$@" -n "client.$user" --keyring "$key"
  elif [ -n "$monitors" ]; then
    set -- "$@" --auth_supported none
  fi
  printf 'option\t%s\n' "$@"
  found=$(rbd_images "$@") || return
  json_row rbd "$found"
}
printf '%s\n' "$config" | awk -v own="$own" -v implied="$local" "$SELECT_STORAGES" |
while IFS='|' read -r lister type id chain wipe user monitors within place; do
  case $lister in zfs | none) continue ;; esac
  printf 'storage\t%s\t%s\n' "$id" "$type"
  [ -z "$wipe" ] || free_space "$place" </dev/null 2>/dev/null
  case $lister in
  files | subvolumes) files "${place:-/mnt/pve/$id}" "$chain" ;;
  lvs) logical "$place" "$within" ;;
  rbd) ceph "$id" "$user" "$monitors" "$within" "$place" ;;
  *) false ;;
  esac </dev/null 2>/dev/null && echo whole
done
exit 0
