# Print the entries of /etc/fstab, the devices that exist, and the datasets and images that are missing.
#
# Only the options that matter for the boot are printed, because others may contain passwords.
# findmnt --verify ignores nofail, and findmnt 2.41 can crash on a malformed file. systemd waits for udev's links, so
# these decide. Looking a UUID up with blkid would wake sleeping disks.
#
# EXCLUSIVE_ZFS  the command that runs zfs under the lock of this source

[ -e /etc/fstab ] || exit 0
is_missing() {
  case $type/,$options,/$source in
  */*,bind,* | */*,rbind,* | */,*,//dev/*) return 1 ;;
  zfs/*)
    ! grep -qF -- "$source $target zfs " /proc/mounts &&
      ! error=$($EXCLUSIVE_ZFS list -H -o name -- "$source" 2>&1) || return
    case $error in *'does not exist'*) ;; *) echo "$error" >&2; exit 1 ;; esac ;;
  */*,loop[,=]*//* | ext[234]/*,//* | xfs/*,//* | btrfs/*,//* | iso9660/*,//* | swap/*,//*)
    [ ! -e "$(printf '%s' "$source" | sed 's/\\040/ /g')" ] ;;
  *) return 1 ;;
  esac
}
while read -r source target type options _ || [ -n "$source" ]; do
  case $source in '' | '#'*) continue ;; /dev/*) [ ! -e "$source" ] || printf 'device %s\n' "$source" ;; esac
  # A URL or a share can contain a login.
  case $source in /[!/]*) ;; *://* | *[!A-Za-z0-9_./:=\"\\-]*) source='<withheld>' ;; esac
  kept=
  for option in nofail noauto _netdev x-systemd.automount; do
    case ,$options, in *,$option,*) kept=$kept,$option ;; esac
  done
  [ -z "$target" ] || printf 'entry %s %s %s defaults%s 0 0\n' "$source" "$target" "${type:-auto}" "$kept"
  [ -n "$kept" ] || [ "$target" = / ] || ! is_missing || printf 'missing %s\n' "$source"
done </etc/fstab
for link in /dev/disk/by-*/*; do [ ! -e "$link" ] || printf 'device %s\n' "$link"; done
while read -r _ target _; do
  case $target in /boot | /boot/efi) echo "mounted $target" ;; esac
done </proc/mounts
