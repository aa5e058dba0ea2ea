"""The commands of a join: exchange keys so that nothing prompts, run ``pvecm add`` detached, and complete the join."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cluster.preflight_report import Candidate
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.detached import UNIT
from pvefleet.membership.join_checks import JOIN_TASK

JOIN_TIMEOUT = 150.0
"""Timeout of ``pvecm add``. A join takes 12 s; one that is still waiting for quorum after this long will not get it."""
_KEYS_TIMEOUT = 20.0
_FINISH_TIMEOUT = 180.0

_AUTHORIZE_KEYS = f"""\
set -u
umask 077
file=/etc/pve/priv/authorized_keys
# Read the complete file, unless it does not exist: a key that is dropped is locked out of every node.
whole() {{ timeout 5 {SINGLE_READ} if="$file" 2>/dev/null; }}
before=$(whole) || timeout 5 test ! -e "$file" || exit 1
# A newly created file can appear empty for up to a second.
if [ -z "$before" ] && timeout 5 test -e "$file"; then sleep 1.1; before=$(whole) || exit 1; fi
after=$before
for line in "$@"; do
  key=$(printf %s "$line" | cut -d ' ' -f 1-2)
  case $after in *"$key"*) ;; *) after="${{after:+$after
}}$line" ;; esac
done
[ "$after" != "$before" ] || exit 0
printf '%s\\n' "$after" >"$file.pvefleet" && timeout 5 mv -T "$file.pvefleet" "$file" && exit
rm -f "$file.pvefleet"
exit 1
"""

_REVOKE_KEY = f"""\
set -u
umask 077
file=/etc/pve/priv/authorized_keys
whole() {{ timeout 5 {SINGLE_READ} if="$1"; }}
conf=$(whole /etc/pve/corosync.conf) && [ -n "$conf" ] || exit 1
printf '%s\\n' "$conf" | grep -q "^[[:space:]]*name:[[:space:]]*$2\\$"
# grep status 0: the node is a member, so keep its key. Above 1: unknown.
case $? in 0) exit 0 ;; 1) ;; *) exit 1 ;; esac
keys=$(whole "$file") || exit 1
# Replace the file only if grep succeeds, which means that at least one line remains.
printf '%s\\n' "$keys" | grep -vF "$1" >"$file.pvefleet" && timeout 5 mv -T "$file.pvefleet" "$file" && exit
rm -f "$file.pvefleet"
exit 1
"""

_CHECK_READY = f"""\
set -u
refuse() {{ echo "$1"; exit {REFUSED}; }}
[ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ] || refuse "/etc/pve is not writable"
! timeout 5 test -d /etc/pve/priv/lock/file-corosync_conf || refuse "corosync.conf is locked by another process"
"""

_PIN = """\
address=$1
shift
mkdir -p /root/.ssh
for pin in "$@"; do
  grep -qsxF "$address $pin" /root/.ssh/known_hosts || printf '%s %s\\n' "$address" "$pin" >>/root/.ssh/known_hosts
done
"""
"""Shell fragment that adds an address and its host keys to root's known_hosts."""

_PIN_AND_TEST_LOGIN = f"""\
set -u
umask 077
{_PIN}said=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$address" true 2>&1 </dev/null) || {{
  echo "non-interactive SSH login from this node to root@$address failed: $said"
  exit {REFUSED}
}}
"""

_FALLBACK_LOGIN = """\
key=$1 spare=/root/.ssh/authorized_keys2
shift
open_spare() {
  [ -z "$key" ] || grep -qsxF "$key pvefleet-join" "$spare" ||
    (umask 077; mkdir -p /root/.ssh; printf '%s pvefleet-join\\n' "$key" >>"$spare")
}
close_spare() {
  # Remove the fallback key only after the regular authorized_keys accepts it again.
  if [ -n "$key" ] && [ -e "$spare" ] && grep -qsF "$key" /root/.ssh/authorized_keys; then
    (umask 077; grep -vxF "$key pvefleet-join" "$spare" >"$spare.new")
    case $? in 0) mv "$spare.new" "$spare" ;; 1) rm -f "$spare" "$spare.new" ;; *) rm -f "$spare.new" ;; esac
  fi
}
"""
"""Shell functions for a fallback login through authorized_keys2 while /etc/pve, and so authorized_keys, is down."""

_ADD = f"""\
set -u
{_FALLBACK_LOGIN}open_spare
"$@"
said=$?
close_spare
exit "$said"
"""

_FINISH = f"""\
set -u
{_FALLBACK_LOGIN}{_PIN}own=/etc/corosync/corosync.conf
open_spare
if ! systemctl is-active --quiet corosync; then
  # corosync.conf changed during the join, and corosync exits if its copy is older than that of the other nodes.
  (umask 022; timeout 20 ssh -o BatchMode=yes "root@$address" \\
    {SINGLE_READ} if=/etc/pve/corosync.conf >"$own.pvefleet" </dev/null) &&
    corosync -t -c "$own.pvefleet" && sync "$own.pvefleet" && mv -T "$own.pvefleet" "$own"
  rm -f "$own.pvefleet"
  systemctl reset-failed corosync
  systemctl restart corosync
fi
tries=60
until [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || {{ echo "/etc/pve is not writable"; exit 1; }}
  sleep 1
done
# A pvecm add that was waiting for quorum now continues. Give it time to finish.
tries=30
while [ "$tries" -gt 0 ] && systemctl is-active --quiet {UNIT}{JOIN_TASK}; do
  tries=$((tries - 1))
  sleep 1
done
pvecm updatecerts || exit 1
systemctl try-restart pveproxy pvedaemon
close_spare
"""


def member_options(candidate: Candidate) -> tuple[str, ...]:
    """Return the link and vote options of *candidate* for ``pvecm create`` and ``pvecm add``."""
    links = (argument for link, address in candidate.links for argument in (f"--link{link}", address))
    return (*links, *(("--votes", str(candidate.votes)) if candidate.votes != 1 else ()))


def authorize_keys(through: str, lines: Sequence[str]) -> Command:
    """Return the command that adds *lines* to the cluster-wide authorized_keys."""
    note = "add to /etc/pve/priv/authorized_keys: " + ", ".join(_label(line) for line in lines)
    return Command(through, ("/bin/sh", "-c", _AUTHORIZE_KEYS, "pvefleet-accept", *lines), _KEYS_TIMEOUT, note=note)


def revoke_key(through: str, line: str, pve_name: str) -> Command:
    """Return the command that revokes a node's key, unless the node is in the nodelist."""
    note = f"remove from /etc/pve/priv/authorized_keys: {_label(line)}"
    return Command(
        through,
        ("/bin/sh", "-c", _REVOKE_KEY, "pvefleet-forget", key_without_comment(line), pve_name),
        _KEYS_TIMEOUT,
        note=note,
    )


def check_member_ready(through: str) -> Command:
    """Return the command that refuses unless the member *through* can accept a join right now.

    It runs first so that the join is also recorded in a member's run journal: the newcomer's is lost if that node dies.
    """
    note = "check that /etc/pve is writable and corosync.conf is not locked"
    return Command(through, ("/bin/sh", "-c", _CHECK_READY, "pvefleet-look"), _KEYS_TIMEOUT, note=note, may_refuse=True)


def pin_and_test_login(node: str, address: str, keys: Sequence[str]) -> Command:
    """Return the command that pins *keys* on *node* and refuses unless root can log in to *address* unprompted."""
    argv = ("/bin/sh", "-c", _PIN_AND_TEST_LOGIN, "pvefleet-know", address, *keys)
    return Command(node, argv, 30.0, note=f"pin the host key; ssh -o BatchMode=yes {address} true", may_refuse=True)


def start_join(node: str, native: Sequence[str], *, key: str, stdin_prompt: str = "") -> Command:
    """Return the command that starts the ``pvecm add`` command line *native* as a detached task.

    *key* is pvefleet's public key as ``TYPE BASE64``, or empty if unknown.
    """
    argv = ("/bin/sh", "-c", _ADD, "pvefleet-join", key, *native)
    return detached.start(node, JOIN_TASK, argv, seconds=JOIN_TIMEOUT, stdin_prompt=stdin_prompt, note=" ".join(native))


def finish_join(node: str, address: str, keys: Sequence[str], *, key: str) -> Command:
    """Return the command that completes an interrupted join.

    The node fetches corosync.conf from the member at *address*. The member's host *keys* are pinned first, because a
    join through the API has not pinned them.
    """
    note = "update corosync.conf if it is outdated; pvecm updatecerts; restart pveproxy and pvedaemon"
    argv = ("/bin/sh", "-c", _FINISH, "pvefleet-finish", key, address, *keys)
    return Command(node, argv, _FINISH_TIMEOUT, note=note)


def key_without_comment(line: str) -> str:
    """Return a public key as ``TYPE BASE64``, without its comment."""
    return " ".join(line.split()[:2])


def _label(line: str) -> str:
    kind, data, *comment = line.split(maxsplit=2)
    return f"{kind} {comment[0] if comment else data[-12:]}"
