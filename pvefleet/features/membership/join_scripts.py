"""The commands of a join: exchange keys so that nothing prompts, run ``pvecm add`` detached, and complete the join."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.remote_files import SINGLE_READ
from pvefleet.engine import detached
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.facts.runs.detached import UNIT
from pvefleet.features.access.prepare.local_key import key_label
from pvefleet.features.membership.join_checks import JOIN_TASK
from pvefleet.features.membership.preflight_records import Candidate

JOIN_TIMEOUT = 150.0
"""Timeout of ``pvecm add``. A join takes 12 s. A node that still has no quorum after this long will not get it."""
_KEYS_TIMEOUT = 20.0
_FINISH_TIMEOUT = 180.0

_AUTHORIZE_KEYS = shell_script(__package__, "authorize_keys.sh", SINGLE_READ=SINGLE_READ)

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
pin_host_keys() {
  local address="$1" pin
  shift
  mkdir -p /root/.ssh
  for pin in "$@"; do
    grep -qsxF "$address $pin" /root/.ssh/known_hosts || printf '%s %s\\n' "$address" "$pin" >>/root/.ssh/known_hosts
  done
}
"""
"""Defines ``pin_host_keys ADDRESS KEY...``, which adds an address and its host keys to root's known_hosts."""

_PIN_AND_TEST_LOGIN = f"""\
set -u
umask 077
{_PIN}pin_host_keys "$@"
output=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$1" true 2>&1 </dev/null) || {{
  echo "non-interactive SSH login from this node to root@$1 failed: $output"
  exit {REFUSED}
}}
"""

_FALLBACK_LOGIN = """\
spare=/root/.ssh/authorized_keys2
open_spare() {
  [ -z "$1" ] || grep -qsxF "$1 pvefleet-join" "$spare" ||
    (umask 077; mkdir -p /root/.ssh; printf '%s pvefleet-join\\n' "$1" >>"$spare")
}
close_spare() {
  # Remove the fallback key only after the regular authorized_keys accepts it again.
  if [ -n "$1" ] && [ -e "$spare" ] && grep -qsF "$1" /root/.ssh/authorized_keys; then
    (umask 077; grep -vxF "$1 pvefleet-join" "$spare" >"$spare.new")
    case $? in 0) mv "$spare.new" "$spare" ;; 1) rm -f "$spare" "$spare.new" ;; *) rm -f "$spare.new" ;; esac
  fi
}
"""
"""Defines ``open_spare KEY`` and ``close_spare KEY``, for a login through authorized_keys2 while /etc/pve is down."""

_ADD = f"""\
set -u
{_FALLBACK_LOGIN}key=$1
shift
open_spare "$key"
"$@"
status=$?
close_spare "$key"
exit "$status"
"""

_FINISH = shell_script(
    __package__, "finish_join.sh", _FALLBACK_LOGIN, _PIN, JOIN_UNIT=f"{UNIT}{JOIN_TASK}", SINGLE_READ=SINGLE_READ
)


def member_options(candidate: Candidate) -> tuple[str, ...]:
    """Return the link and vote options of *candidate* for ``pvecm create`` and ``pvecm add``."""
    links = (argument for link, address in candidate.links for argument in (f"--link{link}", address))
    return (*links, *(("--votes", str(candidate.votes)) if candidate.votes != 1 else ()))


def authorize_keys(through: str, lines: Sequence[str]) -> Command:
    """Return the command that adds *lines* to the cluster-wide authorized_keys."""
    note = "add to /etc/pve/priv/authorized_keys: " + ", ".join(key_label(line) for line in lines)
    return Command(through, ("/bin/sh", "-c", _AUTHORIZE_KEYS, "pvefleet-accept", *lines), _KEYS_TIMEOUT, note=note)


def revoke_key(through: str, line: str, pve_name: str) -> Command:
    """Return the command that revokes a node's key, unless the node is in the nodelist."""
    note = f"remove from /etc/pve/priv/authorized_keys: {key_label(line)}"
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
    """Return the command that completes an interrupted join. For the arguments, see finish_join.sh."""
    note = "update corosync.conf if it is outdated; pvecm updatecerts; restart pveproxy and pvedaemon"
    argv = ("/bin/sh", "-c", _FINISH, "pvefleet-finish", key, address, *keys)
    return Command(node, argv, _FINISH_TIMEOUT, note=note)


def key_without_comment(line: str) -> str:
    """Return a public key as ``TYPE BASE64``, without its comment."""
    return " ".join(line.split()[:2])
