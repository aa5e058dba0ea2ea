# Functions that find what a failed restore has left, and set it aside. They follow common.sh.
#
# The marker exists from the start of a native restore until its result is handled. It lists the target storages and
# the volumes that the VMID had on them before, so any further volume was created by that restore. Such a volume is
# never freed, because the restore may have completed just before a crash, and the guest may have run since.
#
# LEFTOVERS  the kind of the receipt that lists the leftovers
# TASKS      the directory of the tasks and receipts
# REFUSED    the exit status of a refusal
# Functions: list_volumes STORAGE TIMEOUT
# shellcheck disable=SC2154 # common.sh sets $id, $key, $aside and $marker.
# shellcheck disable=SC2034 # restore.sh uses $has_leftovers.

has_leftovers=
volumes_on() {
  listing=$(list_volumes "$1" "$2") || return
  printf '%s\n' "$listing" | awk -v prefix="$1:" 'index($0, prefix) == 1 && !/vm-[0-9]+-cloudinit/'
}
list_targets() {
  printf '%s\n' "$1" | while read -r storage pool; do
    [ -z "$storage" ] || { echo "storage $storage $pool" && volumes_on "$storage" 0; } || exit
  done
}
write_marker() {
  new=$TASKS/.new-restore-$id
  printf '%s\n' "$1" >"$new" && sync "$new" && mv "$new" "$marker" && sync "$TASKS"
}
is_leftover() {
  grep -qxF "$2" "$1" && return 1
  # After another run's attempt, the operator may have restored the guest by other means.
  [ "$1" = "$marker" ] || ! grep -qsF "$2" "$aside/$id.conf" /etc/pve/nodes/*/*/"$id.conf"
}
report_leftover() {
  has_leftovers=yes record=$TASKS/$LEFTOVERS-$id-$key
  { [ -s "$record/exit" ] || receipt "$LEFTOVERS"; } && printf '%s,' "$1" >>"$record/log"
}
rename_leftover() {
  kept=$1/failed-$key-$2 number=1
  while zfs list -H -o name "$kept" >/dev/null 2>&1; do number=$((number + 1)) kept=$1/failed-$key.$number-$2; done
  report_leftover "$kept" && zfs rename "$1/$2" "$kept" || return
  zfs set refreservation=none "$kept" || :
}
keep_leftovers() {
  # shellcheck disable=SC2094 # is_leftover only reads the marker
  while read -r kind storage pool; do
    [ "$kind" = storage ] || continue
    # An offline storage must not keep the original guest from being put back.
    volumes=$(volumes_on "$storage" 25 2>/dev/null) || report_leftover "$storage:" || return
    for volume in $volumes; do
      is_leftover "$1" "$volume" || continue
      if [ -n "$pool" ]; then rename_leftover "$pool" "${volume#*:}"; else report_leftover "$volume"; fi || return
    done
  done <"$1"
}
clear_failed_attempts() {
  for attempt in "$TASKS"/.restore-"$id"-*; do
    [ -e "$attempt" ] || continue
    require_stopped
    [ "$attempt" != "$marker" ] || [ ! -e "$1" ] || set_aside "$1" "$id.failed" || exit "$REFUSED"
    keep_leftovers "$attempt" || exit "$REFUSED"
    rm "$attempt"
  done
}
