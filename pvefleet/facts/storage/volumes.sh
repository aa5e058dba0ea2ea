# Name each non-ZFS storage, and start a probe that lists its volumes. A storage that hangs does not hide the others.
#
# SELECT_STORAGES  the awk program that prints one row for each storage to read
# LIST_STORAGE     the script that lists one storage

cd /etc/pve || exit 3
own=$(readlink local) && own=${own#nodes/} && [ -n "$own" ] || exit 3
config=
[ ! -e storage.cfg ] || config=$(cat storage.cfg) || exit 3
# Proxmox VE provides the storage "local" even if storage.cfg lacks it or does not exist.
local=/var/lib/vz
[ -d "$local/images" ] || local=
rows=$(printf '%s\n' "$config" | awk -v own="$own" -v implied="$local" "$SELECT_STORAGES") || exit 3
while IFS='|' read -r lister type id options; do
  [ -n "$id" ] || continue
  case $lister in zfs | none) continue ;; esac
  printf 'storage\t%s\t%s\n' "$id" "$type"
  probe "storage-$id" /bin/sh -c "$LIST_STORAGE" sh "$((5 * ${slowdown:-1}))" "$lister|$type|$id|$options" </dev/null
done 2>/dev/null <<END
$rows
END
