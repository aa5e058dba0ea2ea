# Print the mount table, and probe each network mount in parallel. It has no arguments.
#
# The table is readable while a mount hangs. Container volumes are left out, because there may be thousands.
# A probe of a hung mount can be unkillable. It then keeps the mount's lock, and the probes of later polls wait for the
# lock, where they can be killed. So at most one process per mount is left behind.

table=$(LC_ALL=C grep -P '^(\S+ ){4}(/ |(?!\S*/(sub|base)vol-).* - (ext[234]|xfs|zfs|btrfs|nfs4?|cifs|smb3|ceph) |/mnt/.* - fuse[. ])' \
  /proc/self/mountinfo) || [ $? = 1 ] || exit
set -f
IFS='
'
for line in $table; do
  type=${line#* - } && source=${type#* } && type=${type%% *}
  # The source of a FUSE mount can be a URL or a list of options, with a login.
  case $type:${source%% *} in
  fuse*:*://* | fuse*:*[!A-Za-z0-9_./:-]*) line="${line%% - *} - $type <withheld> ${source#* }" ;;
  esac
  printf 'mount %s\n' "$line"
  case ${line#* - } in nfs* | cifs* | smb3* | ceph* | 'fuse '* | fuse.*) ;; *) continue ;; esac
  id=${line%% *} directory=${line#* * * * }
  directory=${directory%% *}
  case $directory in *\\*) directory=$(env printf "$(printf %s "$directory" | sed 's/%/%%/g')") ;; esac
  echo "probe $id"
  {
    error=$(exec flock -F "/run/lock/pvefleet-mount-$id" stat -f -c '' "$directory" 2>&1)
    printf 'exit %s %s %s\n' "$id" "$?" "${error##*: }"
  } &
done
wait
