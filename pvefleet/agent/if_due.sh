# Start a recording, an alert check or the automatic cluster start if it is due. The agent's timer runs this script.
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
alert_if_due() {
  # These files are in /run, so that alerts do not depend on the disk.
  [ -d "$ALERT_STATE" ] || mkdir -p "$ALERT_STATE"
  cd "$ALERT_STATE" || return
  delay=$CHECK_INTERVAL turn=0 ahead= changed= last=$(stat -c %Y begun 2>/dev/null) || last=0
  [ ! -s schedule ] || read -r delay turn ahead <schedule
  due=$((last + delay))
  for ring in /var/lib/corosync/ringid_*; do
    [ "$ring" -nt begun ] && changed=$(stat -c %Y "$ring") && [ "$changed" -lt "$due" ] && due=$changed
  done
  # After a membership change, do not wait for a node that is dead or on the other side of a partition.
  if [ -n "$changed" ] && [ -n "$ahead" ]; then
    turn=0
    for member in $(timeout -k 1 3 corosync-quorumtool -l 2>/dev/null | awk '{ print $1 }'); do
      case " $ahead " in *" $member "*) turn=$((turn + 1)) ;; esac
    done
  fi
  # A time in the future means that the clock was set back.
  [ "$now" -ge $((due + 30 * turn)) ] || [ "$((now + 2))" -lt "$last" ] || retry_is_due || return 0
  touch begun
  output=$("$PROGRAM" node.record --alerts 2>&1) || echo "$output"
}
if [ -s "$SHUTDOWN_MARKER" ] && read -r _ state boot _ <"$SHUTDOWN_MARKER" &&
  read -r this_boot </proc/sys/kernel/random/boot_id
then
  # The start has its own unit, because it outlasts this service. The unit's name prevents a second process.
  case $state in "$REQUESTED" | "$STARTING")
    [ "$boot" = "$this_boot" ] ||
      systemd-run --quiet --collect --unit pvefleet-auto-start "$PROGRAM" cluster.start --auto 2>/dev/null
  esac
fi
now=$(date +%s)
if [ -e "$ALERT_SETTINGS" ]; then
  alert_if_due &
  trap wait EXIT
fi
# Remove the keys of nodes that have left the cluster, but only if corosync.conf is valid.
if [ /etc/corosync/corosync.conf -nt "$KEYS" ] && test_conf /etc/corosync/corosync.conf >/dev/null 2>&1; then
  only_members <"$KEYS" >"$KEYS.due" && sync "$KEYS.due" && mv "$KEYS.due" "$KEYS"
fi
turn=0 last=$(stat -c %Y begun 2>/dev/null) || last=0
# shellcheck disable=SC2094 # The variable has the name of the file.
[ ! -s turn ] || read -r turn <turn
due=$((last + 285))
# corosync writes this file with every new membership.
for ring in /var/lib/corosync/ringid_*; do
  [ "$ring" -nt begun ] && changed=$(stat -c %Y "$ring") && [ "$changed" -lt "$due" ] && due=$changed
done
[ "$now" -ge $((due + 30 * turn)) ] || [ "$now" -lt "$last" ] || exit 0
touch begun || exit
output=$("$PROGRAM" node.record 2>&1) || echo "$output"
