# Print where each loaded ZFS key comes from, the root dataset, and whether a unit or an initrd hook may load keys.
#
# EXCLUSIVE_ZFS  the command that runs zfs under the lock of this source

command -v zfs >/dev/null || exit 0
all=$($EXCLUSIVE_ZFS list -H -o keystatus,name,keylocation) || { [ ! -e /dev/zfs ]; exit; }
# A dataset's name may contain spaces.
tab=$(printf '\t')
printf '%s\n' "$all" | while IFS=$tab read -r status name location; do
  [ "$status" = available ] || continue
  case $location in
  prompt) echo "key prompt $name" ;;
  file://*) if [ -e "${location#file://}" ]; then echo "key file $name"; else echo "key missing-file $name"; fi ;;
  http*) echo "key url $name" ;;
  esac
done
case $all in *available*) ;; *) exit 0 ;; esac
while read -r source target type _; do [ "$target $type" != "/ zfs" ] || echo "root $source"; done </proc/mounts
! grep -qsE 'load-key|zfs mount.* -[a-z]*l' /etc/systemd/system/*.wants/* || echo unit
for file in /etc/zfs/zfs-list.cache/*; do [ ! -s "$file" ] || echo unit; done
for file in /etc/zfs/initramfs-tools-load-key /etc/zfs/initramfs-tools-load-key.d/*; do
  [ ! -e "$file" ] || echo hook
done
