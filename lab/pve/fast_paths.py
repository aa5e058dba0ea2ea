"""Generate shell wrappers that answer the most frequent queries of some commands without starting Python.

Every poll of a cluster runs the same queries. Python takes 35 ms to start, whereas the real commands take 5 ms. A
wrapper passes any other call to the Python emulation, whose path is in `$real`.
"""

from __future__ import annotations

from .layout import LOG_DIR, NODE_JSON, UNIT_STATES, ZFS_DIR
from .unitfiles import UNIT_DIRS

# `is-active` and one form of `show` are answered from PID 1's state files, which do not cover containers. A unit
# without a state file has not been started since this boot, unless its name is an alias (a symlink).
_SYSTEMCTL = """\
known() {
  [ $# -gt 1 ] && [ "$1" = is-active ] && shift || return
  case $1 in -q | --quiet) quiet=yes && shift ;; esac
  for unit; do
    case $unit in -* | *@*) return 1 ;; *.service | *.timer) ;; *.*) return 1 ;; *) unit=$unit.service ;; esac
    state=inactive
    if [ -r "$states/$unit" ]; then
      read -r state <"$states/$unit" || return
      [ "$code" = 0 ] || code=3
    else
      for folder in $units; do
        [ ! -L "$folder/$unit" ] || return
        [ ! -e "$folder/$unit" ] || [ "$code" = 0 ] || code=3
      done
    fi
    output="$output$state\\n"
    [ "$state" != active ] || code=0
  done
}
shown() {
  [ "${1-} ${2-} ${3-}" = "show -p Id,ActiveState,Job,NRestarts,ActiveEnterTimestampMonotonic,UnitFileState" ] || return
  shift 3
  for unit; do
    unit=$unit.service state=inactive restarts=0 since=0 enablement=disabled
    [ -f "/usr/lib/systemd/system/$unit" ] && [ ! -L "/etc/systemd/system/$unit" ] || return
    [ ! -r "$states/$unit" ] || { read -r state && read -r restarts since; } <"$states/$unit" || return
    [ ! -L "/etc/systemd/system/multi-user.target.wants/$unit" ] || enablement=enabled
    blocks="${blocks:+$blocks\\n}NRestarts=$restarts\\nId=$unit\\nActiveState=$state\\nUnitFileState=$enablement\\n"
    blocks="${blocks}ActiveEnterTimestampMonotonic=$since\\nJob=\\n"
  done
}
output='' quiet='' code=4 blocks=''
if shown "$@"; then
  printf "$blocks"
  exit
fi
if known "$@"; then
  [ -n "$quiet" ] || printf "$output"
  exit "$code"
fi
"""

_TIMEDATECTL = """\
if [ "$*" = "show -p NTPSynchronized --value" ] && grep -q '"date_skew": 0.0[,}]' "$node"; then echo yes; exit; fi
"""

_JOURNALCTL = """\
log=$logs/corosync.log
if [ $# = 11 ] && [ "$1 $2 $3 $4 $5 $6 $7 $9 ${10}" = "-q --no-pager -o short-unix -u corosync -g -r -n" ] &&
  [ -s "$log" ]; then
  tac "$log" | wanted=$8 awk -v limit="${11}" -v host="$(uname -n)" '
    (at = index($0, ": ")) && substr($0, at + 2) ~ ENVIRON["wanted"] {
      print $1, host, substr($0, length($1 $2) + 3)
      if (++count == limit) exit
    }'
  exit
fi
if [ $# = 8 ] && [ "$1 $2 $3 $4 $5 $7" = "-q --no-pager -o cat -u --since" ] && [ "${8#@}" != "$8" ]; then
  [ -r "$logs/${6%.service}.log" ] || exit 0
  exec awk -v since="${8#@}" '($1 >= since) && (at = index($0, ": ")) { print substr($0, at + 2) }' \\
    "$logs/${6%.service}.log"
fi
"""

# The emulation caches the output of `zfs list` until the pool changes.
_ZFS = """\
asked=$*
if [ "${1-}" = list ] && [ ! -e "$pool/suspended" ] && [ -r "$pool/state" ] && read -r state <"$pool/state"; then
  kept="$pool/listed/$state/${asked#list }"
  [ ! -f "$kept" ] || ! cat "$kept" 2>/dev/null || exit 0
fi
"""

_WRAPPERS = {"systemctl": _SYSTEMCTL, "timedatectl": _TIMEDATECTL, "journalctl": _JOURNALCTL, "zfs": _ZFS}
COMMANDS = frozenset(_WRAPPERS)
"""The commands that have a wrapper."""


def wrapper_script(command: str, real: str) -> str:
    """Return the shell script that is installed in place of a command.

    Args:
        command: the command's name, one of `COMMANDS`.
        real: the path of the Python emulation.
    """
    units = " ".join(map(str, UNIT_DIRS))
    variables = f"real={real} states={UNIT_STATES} units='{units}' logs={LOG_DIR} node={NODE_JSON} pool={ZFS_DIR}\n"
    return f'#!/bin/sh\n{variables}{_WRAPPERS[command]}exec "$real" "$@"\n'
