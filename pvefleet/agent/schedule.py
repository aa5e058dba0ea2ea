"""The script that the agent's timer runs every 15 s. It starts Python only if a recording or an alert check is due.

Recording and alerting are separate processes with separate turns, so that neither can block the other.
"""

from __future__ import annotations

from pvefleet.agent.alerts.decision import CHECK_INTERVAL
from pvefleet.agent.alerts.outbox import RETRY_IS_DUE
from pvefleet.agent.alerts.shared_state import RUNTIME_DIRECTORY
from pvefleet.facts.alerts import SETTINGS_FILE
from pvefleet.facts.black_box import FOLDER, KEY_COMMENT_PREFIX
from pvefleet.facts.last_shutdown import MARKER_FILE, StartState

_CONF = "/etc/corosync/corosync.conf"

ONLY_MEMBERS = f"""\
only_members() {{
  # Copy standard input, except for the pvefleet keys of nodes that corosync.conf does not list.
  own=$(uname -n)
  listed=" ${{own%%.*}} $(sed -n 's/^[[:space:]]*name: *\\([^. ]*\\).*/\\1/p' {_CONF} 2>/dev/null | xargs) "
  while IFS= read -r line || [ -n "$line" ]; do
    case $line in *" {KEY_COMMENT_PREFIX}"*) case $listed in *" ${{line##*:}} "*) ;; *) continue ;; esac ;; esac
    printf '%s\\n' "$line" || return
  done
}}
"""

_ALERT_IF_DUE = f"""\
{RETRY_IS_DUE}\
alert_if_due() {{
  # These files are in /run, so that alerts do not depend on the disk.
  [ -d {RUNTIME_DIRECTORY} ] || mkdir -p {RUNTIME_DIRECTORY}
  cd {RUNTIME_DIRECTORY} || return
  delay={CHECK_INTERVAL:.0f} turn=0 ahead= changed= last=$(stat -c %Y begun 2>/dev/null) || last=0
  [ ! -s schedule ] || read -r delay turn ahead <schedule
  due=$((last + delay))
  for ring in /var/lib/corosync/ringid_*; do
    [ "$ring" -nt begun ] && changed=$(stat -c %Y "$ring") && [ "$changed" -lt "$due" ] && due=$changed
  done
  # After a membership change, do not wait for a node that is dead or on the other side of a partition.
  if [ -n "$changed" ] && [ -n "$ahead" ]; then
    turn=0
    for member in $(timeout -k 1 3 corosync-quorumtool -l 2>/dev/null | awk '{{ print $1 }}'); do
      case " $ahead " in *" $member "*) turn=$((turn + 1)) ;; esac
    done
  fi
  # A time in the future means that the clock was set back.
  [ "$now" -ge $((due + 30 * turn)) ] || [ "$((now + 2))" -lt "$last" ] || retry_is_due || return 0
  touch begun
  said=$("$program" node.record --alerts 2>&1) || echo "$said"
}}
"""

_START_IF_REQUESTED = f"""\
if [ -s {MARKER_FILE} ] && read -r _ state boot _ <{MARKER_FILE} && read -r this_boot </proc/sys/kernel/random/boot_id
then
  # The start has its own unit, because it outlasts this service. The unit's name prevents a second process.
  case $state in {StartState.REQUESTED} | {StartState.BEGUN})
    [ "$boot" = "$this_boot" ] ||
      systemd-run --quiet --collect --unit pvefleet-auto-start "$program" cluster.start --auto 2>/dev/null
  esac
fi
"""


def if_due_script(program: str, keys: str) -> str:
    """Return the script. *program* is the path of pvefleet, and *keys* that of the members' authorized keys."""
    return f"""\
# Managed by pvefleet. One node records the cluster for all nodes. The others wait their turn in case it fails.
umask 077
program={program}
cd {FOLDER} || exit
{ONLY_MEMBERS}\
{_ALERT_IF_DUE}\
{_START_IF_REQUESTED}\
now=$(date +%s)
if [ -e {SETTINGS_FILE} ]; then
  alert_if_due &
  trap wait EXIT
fi
# Remove the keys of nodes that have left the cluster, but only if corosync.conf is valid.
if [ {_CONF} -nt {keys} ] && corosync -t >/dev/null 2>&1; then
  only_members <{keys} >{keys}.due && sync {keys}.due && mv {keys}.due {keys}
fi
turn=0 last=$(stat -c %Y begun 2>/dev/null) || last=0
[ ! -s turn ] || read -r turn <turn
due=$((last + 285))
# corosync writes this file with every new membership.
for ring in /var/lib/corosync/ringid_*; do
  [ "$ring" -nt begun ] && changed=$(stat -c %Y "$ring") && [ "$changed" -lt "$due" ] && due=$changed
done
[ "$now" -ge $((due + 30 * turn)) ] || [ "$now" -lt "$last" ] || exit 0
touch begun || exit
said=$("$program" node.record 2>&1) || echo "$said"
"""
