"""The script that the agent's timer runs every 15 s. It starts Python only if a recording or an alert check is due.

Recording and alerting are separate processes with separate turns, so that neither can block the other.
"""

from __future__ import annotations

from pvefleet.agent.alerts.decision import CHECK_INTERVAL
from pvefleet.agent.alerts.outbox import RETRY_IS_DUE
from pvefleet.agent.alerts.shared_state import RUNTIME_DIRECTORY
from pvefleet.facts.agent.alerts import SETTINGS_FILE
from pvefleet.facts.agent.black_box import FOLDER, KEY_COMMENT_PREFIX
from pvefleet.facts.runs.last_shutdown import MARKER_FILE, StartState
from pvefleet.node_runtime.scripts import shell_script

_CONF = "/etc/corosync/corosync.conf"
_HEADING = (
    "# Managed by pvefleet. One node records the cluster for all nodes. The others wait their turn in case it fails.\n"
)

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


def if_due_script(program: str, keys: str) -> str:
    """Return the script. *program* is the path of pvefleet, and *keys* that of the members' authorized keys."""
    return _HEADING + shell_script(
        __package__,
        "if_due.sh",
        ONLY_MEMBERS,
        RETRY_IS_DUE,
        PROGRAM=program,
        KEYS=keys,
        BLACK_BOX=FOLDER,
        ALERT_SETTINGS=SETTINGS_FILE,
        ALERT_STATE=RUNTIME_DIRECTORY,
        CHECK_INTERVAL=round(CHECK_INTERVAL),
        SHUTDOWN_MARKER=MARKER_FILE,
        REQUESTED=StartState.REQUESTED,
        BEGUN=StartState.BEGUN,
    )
