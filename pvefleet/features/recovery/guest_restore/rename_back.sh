# Give the original's ZFS volumes their names back. It follows common.sh.
#
# An interrupted restore may have left a partial volume under the original's name. If the pool has no space for
# the original's reservation, the volume returns as a thin one.
#
# $1 $2 $3 ...  for each volume: its original name, its current name, and its reservation or 0
# REFUSED       the exit status of a refusal

exists() { zfs list -H -o name "$1" >/dev/null 2>&1; }
while [ $# -ge 3 ]; do
  if exists "$2"; then
    require_no_config
    if exists "$1"; then
      failed=${2%/*}/failed-${2##*/old-}
      zfs rename "$1" "$failed" || exit "$REFUSED"
      zfs set refreservation=none "$failed"
    fi
    [ "$3" = 0 ] || zfs set "refreservation=$3" "$2"
    zfs rename "$2" "$1" || exit "$REFUSED"
  elif ! exists "$1" && ! exists "${2%/*}"; then
    refuse "cannot rename $2 back: its ZFS pool is suspended or not imported"
  fi
  shift 3
done
