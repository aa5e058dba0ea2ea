# Print the host paths of this node's guests that exist, and the volumes on the storages that these guests use.
#
# The storages are listed in parallel, so that any number of hung storages costs one timeout.
#
# RECORD        the record of held guests; without it, nothing is printed
# LIST_SECONDS  the timeout for a storage, before it is scaled by the node's load

[ -e "$RECORD" ] || exit 0
disk_line='^((ide|sata|scsi|virtio|efidisk|tpmstate|mp)[0-9]+|rootfs): *(file=|volume=)?'
disks=$(cat /etc/pve/local/*/*.conf 2>/dev/null | sed -nE "/media=cdrom/d; s/$disk_line([^,]*).*/\\4/p")
printf '%s\n' "$disks" | while IFS= read -r path; do
  # An empty directory may be the mount point of a missing disk.
  case $path in /*) [ -z "$(timeout 5 ls -A "$path" 2>/dev/null | head -n 1)" ] || printf 'path %s\n' "$path" ;; esac
done
storages=$(printf '%s\n' "$disks" | sed -n 's|^\([^/:]*\):.*|\1|p' | sort -u) work=${_answers:?}held-volumes
seconds=$LIST_SECONDS
for storage in $storages; do
  { timeout -k 1 $((seconds * ${slowdown:-1})) pvesm list "$storage" >"$work-$storage.rows" 2>/dev/null &&
    : >"$work-$storage.listed"; } &
done
wait
for storage in $storages; do
  [ -e "$work-$storage.listed" ] || continue
  echo "storage $storage"
  awk 'NR > 1 && $3 != "backup" { print "volume", $1 }' "$work-$storage.rows"
done
