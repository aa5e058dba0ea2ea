"""Setup and helpers that tests/system/test_nightly_snapshots.py shares with other tests."""

from __future__ import annotations

# A task that lives, as Proxmox VE's own list names it: a backup that has locked one guest. It replaces the
# configuration as a whole, as Proxmox VE does: nobody ever reads half of one.
BACKUP = """\
conf=/etc/pve/local/qemu-server/100.conf
put() { printf "$@" >"$conf.tmp.$$" && mv "$conf.tmp.$$" "$conf"; }
sleep "$1" >/dev/null 2>&1 </dev/null & pid=$!
set -- $(cut -d ')' -f 2 /proc/$pid/stat)
upid=$(printf 'UPID:%s:%08X:%08X:%08X:vzdump::root@pam:' "$(uname -n)" "$pid" "${20}" "$(date +%s)")
sed -i "1i $upid 0" /var/log/pve/tasks/active
text=$(cat "$conf")
put 'lock: backup\\n%s\\n' "$text"
(wait; while kill -0 "$pid" 2>/dev/null; do sleep 0.1; done
 text=$(sed '/^lock: backup$/d' "$conf"); put '%s\\n' "$text") >/dev/null 2>&1 </dev/null &
"""
