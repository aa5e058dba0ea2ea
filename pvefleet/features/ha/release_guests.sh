# Set HA resources to "ignored". A failure for one resource does not stop the rest.
#
# $1       the key of a failover, under which each failure is recorded; if it is empty, nothing is recorded
# $2...    two arguments for each resource: "set" or "remove", for what to do if it is in state "error", and its ID
# FOLDER   the directory of the task records
# RETRIES  the number of retries, one second apart, that all resources share
# Needs RECORD_FUNCTION.

set -u
key=$1 tries=$RETRIES waiting='' failed=0
shift
fail() {
  echo "$1: $2"
  failed=1
  [ -n "$key" ] || return 0
  name=take-${1#*:}-$key
  note "$name" && echo "could not release $1 from HA: $2" >"$FOLDER/$name/log" && echo 1 >"$FOLDER/$name/exit"
}
remove() {
  # Releases before 5.0.7 have no --purge option and never change the rules.
  output=$(ha-manager remove "$1" --purge 0 2>&1) && return
  case $output in *purge*) output=$(ha-manager remove "$1" 2>&1) && return ;; esac
  fail "$1" "$output"
}
while [ $# -ge 2 ]; do
  on_error=$1 sid=$2
  shift 2
  output=$(ha-manager set "$sid" --state ignored 2>&1) && continue
  case $output in
  *"no such resource"*) continue ;;
  *"in error state"*)
    if [ "$on_error" = remove ]; then remove "$sid"; continue; fi
    output=$(ha-manager set "$sid" --state disabled 2>&1) || { fail "$sid" "$output"; continue; } ;;
  esac
  # Also retry if another process held the lock.
  waiting="$waiting $sid"
done
for sid in $waiting; do
  until output=$(ha-manager set "$sid" --state ignored 2>&1); do
    if [ "$tries" -eq 0 ]; then fail "$sid" "$output"; break; fi
    tries=$((tries - 1))
    sleep 1
  done
done
exit "$failed"
