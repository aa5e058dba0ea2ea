# Store the program of a restore test, which is on standard input, and arm its cleanup timer.
# The state is written last. Without it, the timer only removes itself.
#
# $1       the state, as one line of JSON
# FOLDER   the directory of the program and the state
# LOCK     the file that is locked while a test runs
# PROGRAM  the command that runs the stored program
# REFUSED  the exit status if another test blocks this one
# UNIT     the name of the timer and its service

set -eu
umask 022
units=/etc/systemd/system
exec 8>>"$LOCK"
flock -w 20 8 || { echo "another restore test is running"; exit "$REFUSED"; }
if [ -e "$FOLDER/state.json" ] && [ "$(cat "$FOLDER/state.json")" != "$1" ]; then
  echo "another restore test has not been cleaned up yet"
  exit "$REFUSED"
fi
mkdir -p "$FOLDER"
cat >"$FOLDER/program.new"
sync "$FOLDER/program.new"
mv -T "$FOLDER/program.new" "$FOLDER/program.zip"
cat >"$units/$UNIT.service" <<END
[Unit]
Description=Remove the test guest of an interrupted restore test
After=pve-cluster.service

[Service]
Type=oneshot
ExecStart=$PROGRAM cleanup
END
cat >"$units/$UNIT.timer" <<END
[Unit]
Description=Cleanup timer of a restore test

[Timer]
OnActiveSec=30
OnUnitInactiveSec=60
AccuracySec=1

[Install]
WantedBy=timers.target
END
sync "$FOLDER" "$units/$UNIT.service" "$units/$UNIT.timer" "$units"
systemctl daemon-reload 8>&-
systemctl -q enable --now "$UNIT.timer" 8>&-
sync "$units/timers.target.wants"
printf '%s\n' "$1" >"$FOLDER/state.new"
sync "$FOLDER/state.new"
mv -T "$FOLDER/state.new" "$FOLDER/state.json"
sync "$FOLDER" "${FOLDER%/*}"
