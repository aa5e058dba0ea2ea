# Start the guard, a recording, an alert check or the automatic cluster start if it is due. The agent's timer runs this.
#
# PROGRAM           the path of pvefleet
# KEYS              the file with the authorized keys of the members
# BLACK_BOX         the directory of the recordings
# ALERT_SETTINGS    the file that exists if alerts are configured
# ALERT_STATE       the directory in /run with the schedule of the alert checks
# CHECK_INTERVAL    the default number of seconds between alert checks
# SHUTDOWN_MARKER   the record of the last cluster shutdown
# REQUESTED, STARTING  the states in that record for which the cluster is started
# Functions: only_members, retry_is_due, test_conf
# shellcheck disable=SC1007 # "name= other=" assigns empty values.

umask 077
cd "$BLACK_BOX" || exit
find_due() {
  # Set the times of the last start, of a later membership change, and of the first turn. $1 is the interval.
  changed= last=$(stat -c %Y begun 2>/dev/null) || last=0
  due=$((last + $1))
  # corosync writes this file with every new membership.
  for ring in /var/lib/corosync/ringid_*; do
    [ "$ring" -nt begun ] && changed=$(stat -c %Y "$ring") && [ "$changed" -lt "$due" ] && due=$changed
  done
  # After a site-wide boot, the turns of all nodes would be overdue at once.
  [ "$due" -ge "$started" ] || due=$started
}
members() { timeout -k 1 3 corosync-quorumtool -l 2>/dev/null | awk '$1 ~ /^[1-9][0-9]*$/ { print $1 }'; }
wait_for_members() {
  # Add one turn for each of the node IDs in $1 that is a corosync member.
  for member in $(members); do
    case " $1 " in *" $member "*) turn=$((turn + 1)) ;; esac
  done
}
alert_if_due() {
  # These files are in /run, so that alerts do not depend on the disk.
  [ -d "$ALERT_STATE" ] || mkdir -p "$ALERT_STATE"
  cd "$ALERT_STATE" || return
  # Until the first check has made a schedule, use the turn for recordings, but wait at most five minutes.
  delay=$CHECK_INTERVAL turn=$((turn < 10 ? turn : 10)) ahead=
  [ ! -s schedule ] || read -r delay turn ahead <schedule
  find_due "$delay"
  # After a membership change, do not wait for a node that is dead or on the other side of a partition.
  if [ -n "$changed" ] && [ -n "$ahead" ]; then
    turn=0
    wait_for_members "$ahead"
  fi
  # A time in the future means that the clock was set back.
  [ "$now" -ge $((due + 30 * turn)) ] || [ "$((now + 2))" -lt "$last" ] || retry_is_due || return 0
  touch begun
  output=$("$PROGRAM" node.record --alerts 2>&1) || echo "$output"
}
[ ! -s guard ] || /bin/sh "$BLACK_BOX/guard" tick
read -r this_boot </proc/sys/kernel/random/boot_id
if [ -n "$this_boot" ] && [ -s "$SHUTDOWN_MARKER" ] && read -r _ state boot _ <"$SHUTDOWN_MARKER"; then
  # The start has its own unit, because it outlasts this service. The unit's name prevents a second process.
  case $state in "$REQUESTED" | "$STARTING")
    [ "$boot" = "$this_boot" ] ||
      systemd-run --quiet --collect --unit pvefleet-auto-start "$PROGRAM" cluster.start --auto 2>/dev/null
  esac
fi
now=$(date +%s)
# Keep the time of this script's first run since the boot or the installation. A full disk must not delay alerts.
if ! { read -r started boot <first-run && [ "$boot" = "$this_boot" ] && [ "$started" -le "$now" ]; } 2>/dev/null; then
  { echo "$now $this_boot" >first-run && read -r started _ <first-run; } 2>/dev/null || started=0
fi
turn=0
# shellcheck disable=SC2094 # The variable has the name of the file.
[ ! -s turn ] || read -r turn <turn
case $turn in '' | *[!0-9]*) turn=0 ;; esac
if [ first-run -nt begun ]; then
  # The turn is from before the boot. Do not wait for more nodes than have returned.
  online=$(members | wc -l)
  turn=$((online > 0 && online <= turn ? online - 1 : turn))
fi
if [ -e "$ALERT_SETTINGS" ]; then
  alert_if_due &
  trap wait EXIT
fi
# Remove the keys of nodes that have left the cluster, but only if corosync.conf is valid.
if [ /etc/corosync/corosync.conf -nt "$KEYS" ] && test_conf /etc/corosync/corosync.conf >/dev/null 2>&1; then
  only_members <"$KEYS" >"$KEYS.due" && sync "$KEYS.due" && mv "$KEYS.due" "$KEYS"
fi
find_due 285
# Each side of a partition has its own turns. When the sides merge, the side with the lowest node ID goes first.
if [ -n "$changed" ] && [ -s unreached ] && read -r ahead <unreached; then wait_for_members "$ahead"; fi
[ "$now" -ge $((due + 30 * turn)) ] || [ "$now" -lt "$last" ] || exit 0
touch begun || exit
output=$("$PROGRAM" node.record 2>&1) || echo "$output"
