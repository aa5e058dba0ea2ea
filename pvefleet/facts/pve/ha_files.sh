# Print the clock, the HA options and the names of the HA files, and then a tar archive of the files that are parsed.
#
# The listings prove which files do not exist, so an unreadable directory fails the source; a glob that matches nothing
# expands to itself. fence.cfg can contain passwords and Proxmox VE never uses it, so only its existence is reported.
#
# This is an inline source. It has no named arguments, because they would remain set for the sources after it.
# Functions: can_list, print_clock, is_parsed

cd /etc/pve || return 3
printf 'clock '
print_clock
set -- *
[ "$*" != '*' ] || return 3
top=" $* "
set -- nodes/*
[ "$*" != 'nodes/*' ] || return 3
case $top in
*' datacenter.cfg '*) grep -E '^(ha|crs):' datacenter.cfg || [ $? = 1 ] || return 3 ;;
esac
set -- nodes/*/lrm_status
[ "$*" != 'nodes/*/lrm_status' ] || set --
case $top in
*' ha '*) set -- ha/* "$@"; [ "$1" != 'ha/*' ] || { can_list ha || return 3; shift; } ;;
esac
for file; do
  shift
  echo "file ./$file"
  ! is_parsed "${file##*/}" || set -- "$@" "./$file"
done
echo
[ $# -eq 0 ] || tar -cf - "$@"
