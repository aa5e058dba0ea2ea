"""The agent's files on a node, and the shell scripts that install and remove them.

The agent's timer runs a script every 15 s, which starts Python only if a recording or an alert check is due.
Recording and alerting are separate processes with separate turns, so that neither can block the other.
"""

from __future__ import annotations

import shlex

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.guard import BASE
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, CHANNELS_FILE, REMOVE_METRICS, SETTINGS_FILE
from pvefleet.facts.agent.black_box import CHANGE_RECORD, FOLDER, KEY_COMMENT_PREFIX, UNIT
from pvefleet.facts.agent.guard import DIRECTORY, TAG
from pvefleet.facts.host.health import TEST_CONF
from pvefleet.facts.runs.last_shutdown import MARKER_FILE, StartState
from pvefleet.features.access.prepare.local_key import DROP_IN, KEYS_DIR
from pvefleet.features.agent.alerts.decision import CHECK_INTERVAL
from pvefleet.features.agent.alerts.outbox import RETRY_IS_DUE
from pvefleet.features.agent.alerts.shared_state import RUNTIME_DIRECTORY
from pvefleet.features.agent.guard import files as guard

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
        TEST_CONF,
        PROGRAM=program,
        KEYS=keys,
        BLACK_BOX=FOLDER,
        ALERT_SETTINGS=SETTINGS_FILE,
        ALERT_STATE=RUNTIME_DIRECTORY,
        CHECK_INTERVAL=round(CHECK_INTERVAL),
        SHUTDOWN_MARKER=MARKER_FILE,
        REQUESTED=StartState.REQUESTED,
        STARTING=StartState.STARTING,
    )


PROGRAM = "/usr/local/sbin/pvefleet"
_KEYS = f"{KEYS_DIR}/authorized_keys.root"
_UNITS = "/etc/systemd/system"

_SERVICE = f"""\
[Unit]
Description=pvefleet: update the black box if it is due

[Service]
Type=oneshot
ExecStart=/bin/sh {FOLDER}/if-due
TimeoutStartSec=120
TimeoutStopSec=5
Nice=19
# Log only the service's own messages, not systemd's start and stop lines.
LogLevelMax=notice
SyslogLevel=warning
"""

_TIMER = """\
[Unit]
Description=pvefleet: update the black box periodically

[Timer]
OnActiveSec=15
OnUnitInactiveSec=15
AccuracySec=1

[Install]
WantedBy=timers.target
"""

IF_DUE = if_due_script(PROGRAM, _KEYS)
GUARD = guard.guard_script(PROGRAM)

INSPECT = f"""\
command -v pvecm >/dev/null || {{ echo "refused this host is not a Proxmox VE node (pvecm was not found)"; exit; }}
[ "$(id -u)" = 0 ] || {{ echo "refused the SSH user does not have root privileges"; exit; }}
[ ! -x /usr/bin/python3 ] || echo "python $(/usr/bin/python3 -IS -c 'import sys; print(*sys.version_info[:2])')"
[ ! -s {FOLDER}/version ] || echo "version $(cat {FOLDER}/version)"
[ ! -s /root/.ssh/id_rsa.pub ] || echo "key $(cut -d ' ' -f 1,2 /root/.ssh/id_rsa.pub)"
if [ -e {FOLDER} ] || [ -e {PROGRAM} ] || [ -e {_UNITS}/{UNIT}.timer ] || [ -e {ALERTS_DIRECTORY} ]
then echo traces; fi
[ ! -s {CHANNELS_FILE} ] || echo "alerts $(cat {CHANNELS_FILE})"
[ ! -e {DIRECTORY}/off ] || echo guard off
[ ! -d {DIRECTORY}/held ] || echo "holds $(find {DIRECTORY}/held -type f -printf '%f ')"
"""

_FILES = {
    f"{_UNITS}/{UNIT}.service": _SERVICE,
    f"{_UNITS}/{UNIT}.timer": _TIMER,
    f"{FOLDER}/if-due": IF_DUE,
    f"{_UNITS}/{TAG}.service": guard.UNIT,
    guard.SCRIPT: GUARD,
}
_ALL = " ".join((PROGRAM, *_FILES, f"{FOLDER}/version"))
_WRITE_FILES = "\n".join(f"printf %s {shlex.quote(text)} | cat >{path}.new" for path, text in _FILES.items())

DISCARD = f"""\
for file in {_ALL} {_KEYS}; do rm -f "$file.new"; done
rmdir {FOLDER} {BASE} 2>/dev/null || true
"""
"""Removes the staged files."""

STAGE = f"""\
set -eu
discard() {{
{DISCARD}}}
trap discard EXIT
(umask 077; mkdir -p {FOLDER})
umask 022
cat >{PROGRAM}.new
[ "$(sha256sum <{PROGRAM}.new)" = "$1  -" ] || {{ echo "the file was corrupted in transfer" >&2; exit 1; }}
chmod 755 {PROGRAM}.new
said=$({PROGRAM}.new --version)
set -- $said
echo "$2" | cat >{FOLDER}/version.new
{_WRITE_FILES}
for file in {_ALL}; do sync "$file.new"; done
trap - EXIT
echo "$2"
"""
"""Stages all files as ``*.new`` and checks that the program runs. The program is its input, and $1 its SHA-256."""

COMMIT = f"""\
set -eu
umask 077
turn=$1
shift
{ONLY_MEMBERS}\
# Keep the newest key of each node. An offline node keeps its existing key.
{{ printf '%s\\n' "$@"; cat {_KEYS}; }} | awk '$NF !~ /^{KEY_COMMENT_PREFIX}/ || !had[$NF]++' | \
only_members >{_KEYS}.new
sync {_KEYS}.new
for file in {_KEYS} {_ALL}; do mv -T "$file.new" "$file"; done
# node.install makes the first recording. Until then, the turn keeps the timers from reading the cluster all at once.
touch {FOLDER}/begun
[ -s {FOLDER}/turn ] || echo "$turn" >{FOLDER}/turn || true
rm -f {FOLDER}/first-run
systemctl daemon-reload
systemctl enable --quiet --now {UNIT}.timer
systemctl is-active --quiet {UNIT}.timer
# The guard's first start is no boot.
systemctl is-active --quiet {TAG}.service || {{ touch {guard.RUNTIME}; /bin/sh {guard.SCRIPT} stop; }}
systemctl enable --quiet --now {TAG}.service
"""
"""Moves the staged files into place. The arguments are the node's turn and the authorized_keys lines of all nodes."""

STOP_GUARD = f"""\
if [ -s {guard.SCRIPT} ]; then
  mkdir -p {DIRECTORY} && touch {DIRECTORY}/off
  systemctl stop {TAG}-watch.service >/dev/null 2>&1 || true
  /bin/sh {guard.SCRIPT} release-all >/dev/null || {{ echo "the guard's ZFS holds could not be released" >&2; exit 1; }}
fi
"""
"""Turns the guard off, and releases what it holds."""

REMOVE = f"""\
set -eu
umask 077
{STOP_GUARD}\
systemctl disable --now {TAG}.service >/dev/null 2>&1 || true
rm -rf {guard.RUNTIME} {DIRECTORY}
systemctl disable --now {UNIT}.timer >/dev/null 2>&1 || true
systemctl stop {UNIT}.service >/dev/null 2>&1 || true
{REMOVE_METRICS}
[ ! -s {MARKER_FILE} ] || sed -i 's/ {StartState.REQUESTED} / {StartState.MANUAL} /' {MARKER_FILE}
systemctl reset-failed {UNIT}.service >/dev/null 2>&1 || true
if grep -qs ' {KEY_COMMENT_PREFIX}' {_KEYS}; then
  sed -i '/ {KEY_COMMENT_PREFIX}/d' {_KEYS}
  [ -s {_KEYS} ] || rm {_KEYS}
  rm -f {_KEYS}.new {_KEYS}.due
  # Keep any keys that node.prepare installed, and the sshd setting that enables them.
  if rmdir {KEYS_DIR} 2>/dev/null; then rm -f {DROP_IN}; sshd -t && systemctl reload ssh; fi
fi
rm -rf {_ALL} {FOLDER} {CHANGE_RECORD} {ALERTS_DIRECTORY} {RUNTIME_DIRECTORY} {BASE}/operator/names
rmdir {BASE}/operator 2>/dev/null || true
{DISCARD}\
systemctl daemon-reload
! systemctl is-active --quiet {UNIT}.timer
"""
