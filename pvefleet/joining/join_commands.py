"""What a join runs on the nodes: keys first, so that nothing asks; ``pvecm add`` detached; what it left undone."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cluster.preflight import Candidate
from pvefleet.core.remote_files import READ_WHOLE
from pvefleet.engine import detached
from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.detached import UNIT
from pvefleet.joining.checks import TASK

JOIN_SECONDS = 150.0
"""A join takes 12 s; one that still waits for quorum after this long does not get it."""
_KEYS_SECONDS = 20.0
_FINISH_SECONDS = 180.0

_ACCEPT = f"""\
set -u
umask 077
file=/etc/pve/priv/authorized_keys
# Read whole, or there is none: whoever is left out of the new file is locked out of every node.
whole() {{ timeout 5 {READ_WHOLE} if="$file" 2>/dev/null; }}
before=$(whole) || timeout 5 test ! -e "$file" || exit 1
# What has just been made may be taken for empty, for a second.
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

_FORGET = f"""\
set -u
umask 077
file=/etc/pve/priv/authorized_keys
whole() {{ timeout 5 {READ_WHOLE} if="$1"; }}
conf=$(whole /etc/pve/corosync.conf) && [ -n "$conf" ] || exit 1
printf '%s\\n' "$conf" | grep -q "^[[:space:]]*name:[[:space:]]*$2\\$"
# 0: it is a member; more than 1: nobody knows.
case $? in 0) exit 0 ;; 1) ;; *) exit 1 ;; esac
keys=$(whole "$file") || exit 1
# 0: something is left.
printf '%s\\n' "$keys" | grep -vF "$1" >"$file.pvefleet" && timeout 5 mv -T "$file.pvefleet" "$file" && exit
rm -f "$file.pvefleet"
exit 1
"""

_LOOK = f"""\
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
"""Shell text: an address and its host keys become known to root."""

_KNOW = f"""\
set -u
umask 077
{_PIN}said=$(timeout 15 ssh -o BatchMode=yes -o ConnectTimeout=10 "root@$address" true 2>&1 </dev/null) || {{
  echo "non-interactive SSH login from this node to root@$address failed: $said"
  exit {REFUSED}
}}
"""

_SPARE = """\
key=$1 spare=/root/.ssh/authorized_keys2
shift
open_spare() {
  [ -z "$key" ] || grep -qsxF "$key pvefleet-join" "$spare" ||
    (umask 077; mkdir -p /root/.ssh; printf '%s pvefleet-join\\n' "$key" >>"$spare")
}
close_spare() {
  # Not before the usual way in is open again.
  if [ -n "$key" ] && [ -e "$spare" ] && grep -qsF "$key" /root/.ssh/authorized_keys; then
    (umask 077; grep -vxF "$key pvefleet-join" "$spare" >"$spare.new")
    case $? in 0) mv "$spare.new" "$spare" ;; 1) rm -f "$spare" "$spare.new" ;; *) rm -f "$spare.new" ;; esac
  fi
}
"""
"""Shell text: root's authorized_keys is a link into /etc/pve. While that is away, a file of the node lets us in."""

_ADD = f"""\
set -u
{_SPARE}open_spare
"$@"
said=$?
close_spare
exit "$said"
"""

_FINISH = f"""\
set -u
{_SPARE}{_PIN}own=/etc/corosync/corosync.conf
open_spare
if ! systemctl is-active --quiet corosync; then
  # The cluster's configuration has changed during the join: corosync ends where its own is older than the others'.
  (umask 022; timeout 20 ssh -o BatchMode=yes "root@$address" \\
    {READ_WHOLE} if=/etc/pve/corosync.conf >"$own.pvefleet" </dev/null) &&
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
# A pvecm that has waited for quorum goes on by itself.
tries=30
while [ "$tries" -gt 0 ] && systemctl is-active --quiet {UNIT}{TASK}; do
  tries=$((tries - 1))
  sleep 1
done
pvecm updatecerts || exit 1
systemctl try-restart pveproxy pvedaemon
close_spare
"""


def member_options(candidate: Candidate) -> tuple[str, ...]:
    """Return the links and votes of a node, as ``pvecm create`` and ``pvecm add`` take them."""
    links = (word for link, address in candidate.links for word in (f"--link{link}", address))
    return (*links, *(("--votes", str(candidate.votes)) if candidate.votes != 1 else ()))


def accept_keys(through: str, lines: Sequence[str]) -> Command:
    """Return the command that lets keys log in to the cluster, as lines of authorized_keys."""
    note = "add to /etc/pve/priv/authorized_keys: " + ", ".join(_label(line) for line in lines)
    return Command(through, ("/bin/sh", "-c", _ACCEPT, "pvefleet-accept", *lines), _KEYS_SECONDS, note=note)


def forget_key(through: str, line: str, pve_name: str) -> Command:
    """Return the command that takes a node's key out again, unless the nodelist has the node."""
    note = f"remove from /etc/pve/priv/authorized_keys: {_label(line)}"
    return Command(
        through, ("/bin/sh", "-c", _FORGET, "pvefleet-forget", bare(line), pve_name), _KEYS_SECONDS, note=note
    )


def look_again(through: str) -> Command:
    """Return the command that refuses unless the member can take somebody in right now.

    It comes first, so that a member's journal has the join as well: the newcomer may die with its own.
    """
    note = "check that /etc/pve is writable and corosync.conf is not locked"
    return Command(through, ("/bin/sh", "-c", _LOOK, "pvefleet-look"), _KEYS_SECONDS, note=note, may_refuse=True)


def know_host(node: str, address: str, keys: Sequence[str]) -> Command:
    """Return the command that pins a member's host keys on a node, and refuses unless root can log in there unasked."""
    argv = ("/bin/sh", "-c", _KNOW, "pvefleet-know", address, *keys)
    return Command(node, argv, 30.0, note=f"pin the host key; ssh -o BatchMode=yes {address} true", may_refuse=True)


def add(node: str, native: Sequence[str], *, key: str, typed: str = "") -> Command:
    """Return the command that starts ``pvecm add``, whose command line is *native*.

    *key* is our own, as type and base64; empty where it is not known.
    """
    argv = ("/bin/sh", "-c", _ADD, "pvefleet-join", key, *native)
    return detached.start(node, TASK, argv, seconds=JOIN_SECONDS, typed=typed, note=" ".join(native))


def finish(node: str, address: str, keys: Sequence[str], *, key: str) -> Command:
    """Return the command that does what a join that broke off has left undone.

    The node gets corosync.conf from the member at *address*, whose host *keys* a join over the API has not needed.
    """
    note = "update corosync.conf if it is outdated; pvecm updatecerts; restart pveproxy and pvedaemon"
    argv = ("/bin/sh", "-c", _FINISH, "pvefleet-finish", key, address, *keys)
    return Command(node, argv, _FINISH_SECONDS, note=note)


def bare(line: str) -> str:
    """Return a public key as type and base64, without its comment."""
    return " ".join(line.split()[:2])


def _label(line: str) -> str:
    kind, data, *comment = line.split(maxsplit=2)
    return f"{kind} {comment[0] if comment else data[-12:]}"
