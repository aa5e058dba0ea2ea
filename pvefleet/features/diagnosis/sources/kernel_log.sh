# Print the faults in the kernel log of this boot, newest first, and the state of the processes that it reports as hung.
#
# The line that names the cgroup of an OOM victim has priority info, so it is looked up by the time of the kill.
#
# KEYWORDS      the regular expression for the messages to keep
# MAX_MESSAGES  the number of messages to read
# MAX_REPEATS   the number of messages to keep of those that differ only in numbers

command -v journalctl >/dev/null || exit 0
faults=$({ journalctl -q --no-pager -k -o short-unix -p warning -r -n "$MAX_MESSAGES"; echo "exit $?"; } |
  awk -v max_messages="$MAX_MESSAGES" -v max_repeats="$MAX_REPEATS" -v max_lines=2000 '
  /^exit / { if (total >= max_messages || kept >= max_lines) print "truncated", oldest; exit $2 }
  !/^[0-9]/ || kept >= max_lines { next }
  { total++; oldest = $1 }
  /'"$KEYWORDS"'/ {
    key = substr($0, length($1) + 1)
    sub(/(total-vm|\(channel|sector [1-9][0-9]*).*/, "", key)
    gsub(/[ #{][0-9][0-9a-fx]*/, "", key)
    if (repeats[key]++ < max_repeats) { kept++; print }
  }') || exit
[ -n "$faults" ] || exit 0
printf '%s\n' "$faults"
printf '%s\n' "$faults" | awk '/Killed process/ && kills[/Memory cgroup/]++ < 10 { print int($1) }' | uniq |
  while read -r at; do
    journalctl -q --no-pager -k -o short-unix --since "@$((at - 5))" --until "@$((at + 1))" | grep -a ' oom-kill:'
  done
for pid in $(printf '%s\n' "$faults" | sed -n 's/.*:\([0-9]*\) blocked for more than .*/\1/p' | sort -u); do
  grep -sHE '^(Name:|State:|0::)' "/proc/$pid/status" "/proc/$pid/cgroup"
done
exit 0
