"""A script that simulates a running backup of VM 100 on a lab node."""

from __future__ import annotations

# The script adds a running vzdump task to the Proxmox VE task list, and locks VM 100 for $1 seconds. Like Proxmox VE,
# it replaces the configuration atomically, so that no reader sees a partial file.
SIMULATED_BACKUP_SCRIPT = """\
conf=/etc/pve/local/qemu-server/${2:-100}.conf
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
