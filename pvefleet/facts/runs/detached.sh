# Print the state, exit status and last log lines of each queued task, and then of each task that has its own unit.
#
# Hundreds of queued tasks may be polled repeatedly on a busy node. `read` costs one system call per character, so the
# script uses the fact that most of the tasks share one worker process.
# The log of a failed task is read 40 lines back, because the cause comes before the cleanup messages.
#
# TASKS        the directory that holds one directory per task
# STAT         the file in which a queued task has the /proc/PID/stat of its worker
# UNIT_PREFIX  the start of the name of a task's unit
#
# Functions: said (prints log lines without the options and arguments that they quote)
# shellcheck disable=SC1007 # "name= other=" assigns empty values.

cd "$TASKS" 2>/dev/null || exit 0
failure_lines=40
newline='
'
previous_stat= IFS=$newline
# shellcheck disable=SC2013,SC2035,SC2086 # splits at newlines, and the stat fields at spaces
for line in $(grep -Hs . */"$STAT"); do
  task=${line%%/*} recorded_stat=${line#*:}
  if [ "$recorded_stat" != "$previous_stat" ]; then
    previous_stat=$recorded_stat current_stat= unit=inactive IFS=' '
    read -r current_stat 2>/dev/null <"/proc/${recorded_stat%% *}/stat"
    set -- ${recorded_stat##*") "}
    began=${20}
    set -- ${current_stat##*") "}
    [ "${20-}" != "$began" ] || unit=active
    IFS=$newline
  fi
  output= exit=
  [ ! -s "$task/exit" ] || read -r exit 2>/dev/null <"$task/exit"
  case $exit in ''|0) lines=1 ;; *) lines=$failure_lines ;; esac
  [ ! -s "$task/log" ] || output=$(tail -n "$lines" "$task/log")
  # A task that succeeded has removed its directory.
  [ -d "$task" ] || continue
  printf 'task %s\nunit %s\n' "$task" "$unit"
  [ -z "$exit" ] || echo "exit $exit"
  case $output in *"$newline"* | *"'"* | *" -"* | *job:*) printf '%s\n' "$output" | said ;; *) echo "said $output" ;; esac
done
unset IFS
for began in */began; do
  [ -r "$began" ] || continue
  task=${began%/*}
  unit=$UNIT_PREFIX$task
  # Check the unit first: a unit that has ended has already written its exit status.
  printf "task %s\nunit %s\n" "$task" "$(systemctl is-active "$unit")"
  [ ! -r "$task/exit" ] || printf "exit %s\n" "$(cat "$task/exit")"
  # The unit's journal identifies the task exactly; the task list may have several of the same type.
  upid=$(journalctl -q --no-pager -o cat -u "$unit" --since "@$(cat "$began")" |
    sed -n 's/.*starting task \(UPID:[^ ]*\).*/\1/p' | head -n 1)
  log=$task/log
  if [ -n "$upid" ]; then
    printf "upid %s\n" "$upid"
    start=${upid#UPID:*:*:*:} start=${start%%:*}
    log=/var/log/pve/tasks/${start#???????}/$upid
  fi
  tail -n "$failure_lines" "$log" 2>/dev/null | said
done
