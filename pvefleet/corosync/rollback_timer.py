"""The rollback timer, which restores the previous corosync.conf on a node unless it is cancelled in time.

The timer is armed on every node before a change and survives a reboot. When it fires, it first checks whether a
rollback is needed. A partitioned cluster has no quorum and a read-only /etc/pve, so the old content, with a version
above that of the change, goes into the node's local file first, and into /etc/pve once that is writable. All nodes hold
identical rollback files, so it does not matter which node writes first.
"""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.cluster.totem import ConfEdit
from pvefleet.engine.procedure import Command
from pvefleet.facts.fallback import FOLDER, UNIT, UNITS

_SEPARATOR = "@@ pvefleet: the content that comes back @@"
_STAGE_TIMEOUT = 20.0
_ARM_TIMEOUT = 30.0

LOCK_FUNCTIONS = f"""\
lock=/etc/pve/priv/lock/file-corosync_conf
mine={FOLDER.rpartition("/")[0]}/file-corosync_conf
release() {{
  # Release only a lock that pvefleet took, identified by its mtime. This fails just after a partition.
  if [ -s "$mine" ] && [ "$(timeout 5 stat -c %Y "$lock" 2>/dev/null)" = "$(cat "$mine")" ]; then
    timeout 5 rmdir "$lock" 2>/dev/null || return 0
  fi
  rm -f "$mine"
}}
"""
"""Shell function that releases Proxmox VE's lock on corosync.conf if pvefleet holds it."""

_ROLLBACK = rf"""#!/bin/sh
# Restores the previous corosync.conf if a change has partitioned this cluster. It checks first whether that is needed.
set -u
export LC_ALL=C.UTF-8 PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
dir={FOLDER} own=/etc/corosync/corosync.conf record=/etc/pve/corosync.conf
[ -r "$dir/deadline" ] || exit 0
exec 9>>"$dir/busy"
flock -n 9 || exit 0
read -r up _ </proc/uptime
up=${{up%%.*}}
left=$(($(cat "$dir/deadline") - $(date +%s)))
# The clock may have been changed by an hour or by years. Prefer the uptime, which cannot be set.
read -r boot due 2>/dev/null <"$dir/due" && [ "$boot" = "$(cat /proc/sys/kernel/random/boot_id)" ] && left=$((due - up))
[ "$left" -le 2 ] || exit 0
[ "$left" -le 0 ] || sleep "$left"
while read -r key value; do
  case $key in version) new=$value ;; ids) ids=$value ;; links) links=$value ;; esac
done <"$dir/plan"
back=$((new + 1))
say() {{ logger -t pvefleet -- "corosync.conf rollback: $1"; }}
{LOCK_FUNCTIONS}over() {{
  say "$1"
  release
  systemctl disable {UNIT}.timer {UNIT}.service >/dev/null 2>&1
  rm -f {UNITS}/{UNIT}.timer {UNITS}/{UNIT}.service
  rm -rf "$dir"
  systemctl daemon-reload
  systemctl --no-block stop {UNIT}.timer
  exit 0
}}
version_in() {{
  timeout 5 sed -n 's/^[[:space:]]*config_version:[[:space:]]*\([0-9][0-9]*\).*/\1/p' "$1" 2>/dev/null | head -n 1
}}
quorate() {{ timeout 5 corosync-quorumtool -s 2>/dev/null | grep -q '^Quorate:[[:space:]]*Yes'; }}
writable() {{ [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }}
alike() {{
  # alike VERSION: succeed if this node is quorate and every member runs VERSION.
  quorate || return 1
  map=$(timeout 5 corosync-cmapctl runtime.members. 2>/dev/null) || return 1
  joined=0
  for id in $ids; do
    printf '%s\n' "$map" | grep -q "^runtime\.members\.$id\.status (str) = joined" || continue
    printf '%s\n' "$map" | grep -q "^runtime\.members\.$id\.config_version (u64) = $1\$" || return 1
    joined=$((joined + 1))
  done
}}
together() {{
  # together VERSION: like alike, but all previous members must also be present.
  alike "$1" && [ "$joined" -eq "$(echo "$ids" | wc -w)" ]
}}
theirs() {{
  # theirs FILE: succeed if another change has been written to FILE since. One version must never have two contents.
  held=$(version_in "$1")
  [ "${{held:-0}}" -gt "$back" ] || {{ [ "${{held:-0}}" -eq "$back" ] && ! timeout 5 cmp -s "$dir/revert" "$1"; }}
}}
linked() {{ [ "$(timeout 5 corosync-cfgtool -s 2>/dev/null | grep -c ':[[:space:]]*connected$')" -eq "$links" ]; }}
write_back() {{
  [ "$(version_in "$record")" -lt "$back" ] 2>/dev/null || return 0
  timeout 5 cp "$dir/revert" "$record.new.$(uname -n)" && timeout 30 mv -T "$record.new.$(uname -n)" "$record"
}}
# A node that has just booted, or that fires late because it was off, needs time to find the other nodes.
tries=5 patience=600
if [ "$up" -lt 180 ] || [ "$left" -lt -10 ]; then tries=40; fi
while :; do
  now=$(version_in "$own")
  now=${{now:-0}}
  for file in "$own" "$record"; do
    ! theirs "$file" || over "not needed, a newer configuration is in place (version $held)"
  done
  if [ "$now" -ge "$new" ]; then
    together "$now" && {{ [ "$now" -eq "$back" ] || linked; }} && [ "$(version_in "$record")" = "$now" ] &&
      over "not needed, all nodes are connected and running version $now"
  elif alike "$now"; then
    # Any offline node is offline for another reason, and could not rejoin if it missed a new version.
    over "not needed, the configuration was not changed (version $now)"
  elif [ "$patience" -gt 0 ] && ! quorate && systemctl is-active --quiet corosync; then
    # This node was isolated before the change reached it, if there was one. Wait for the other nodes to return.
    patience=$((patience - 1)) tries=$((tries + 1))
  fi
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || break
  sleep 1
done
say "the cluster is not fully connected, restoring the previous configuration as version $back"
if ! {{ writable && write_back; }} || ! cmp -s "$dir/revert" "$own"; then
  if ! cmp -s "$dir/revert" "$own"; then
    (umask 022; cp "$dir/revert" "$own.pvefleet") && sync "$own.pvefleet" && mv -T "$own.pvefleet" "$own"
  fi
  timeout 20 corosync-cfgtool -R >/dev/null 2>&1 || say "the corosync reload failed"
fi
tries=15
until quorate; do
  tries=$((tries - 1))
  if [ "$tries" -le 0 ]; then
    say "not quorate after the reload, restarting corosync"
    systemctl reset-failed corosync 2>/dev/null
    timeout 60 systemctl restart corosync
    break
  fi
  sleep 1
done
tries=600
until writable && write_back; do
  tries=$((tries - 1))
  [ "$tries" -gt 0 ] || {{ say "still not quorate, manual intervention required on this node"; exit 1; }}
  sleep 1
done
# pmxcfs reloads corosync only if the writing node's local file changes, so other members may still run the change.
tries=5
until alike "$back"; do
  [ "$tries" -gt 0 ] || over "restored the previous configuration, but not all members are running version $back"
  tries=$((tries - 1))
  timeout 20 corosync-cfgtool -R >/dev/null 2>&1
  sleep 2
done
over "restored the previous configuration as version $back"
"""

_STAGE = f"""\
set -eu
umask 077
new={FOLDER}.new
rm -rf "$new"
mkdir -p "$new"
cat >"$new/both"
sed '/^{_SEPARATOR}$/,$d' "$new/both" >"$new/new"
sed '1,/^{_SEPARATOR}$/d' "$new/both" >"$new/revert"
rm "$new/both"
printf 'version %s\\nids %s\\nlinks %s\\n' "$1" "$2" "$3" >"$new/plan"
cat >"$new/script" <<'end of the script'
{_ROLLBACK}end of the script
if corosync -t -c "$new/new" >"$new/said" 2>&1; then echo ok >"$new/test"; else mv "$new/said" "$new/test"; fi
[ -s "$new/test" ] || echo refused >"$new/test"
rm -f "$new/said"
sync "$new"/* "$new"
rm -rf {FOLDER}
mv -T "$new" {FOLDER}
sync {FOLDER.rpartition("/")[0]}
"""

_ARM = f"""\
set -eu
umask 022
[ -r {FOLDER}/script ]
systemctl stop {UNIT}.timer 2>/dev/null || true
deadline=$(($(date +%s) + $1))
cat >{UNITS}/{UNIT}.service <<'end of the unit'
[Unit]
Description=Roll back corosync.conf if a change has partitioned the cluster
After=corosync.service pve-cluster.service

[Service]
ExecStart=/bin/sh {FOLDER}/script

[Install]
WantedBy=multi-user.target
end of the unit
cat >{UNITS}/{UNIT}.timer <<END
[Unit]
Description=Rollback timer for an unverified corosync.conf change

[Timer]
OnCalendar=@$deadline
OnActiveSec=$1
AccuracySec=100ms

[Install]
WantedBy=timers.target
END
read -r up _ </proc/uptime
echo "$(cat /proc/sys/kernel/random/boot_id) $((${{up%%.*}} + $1))" >{FOLDER}/due
echo "$deadline" >{FOLDER}/deadline
sync {UNITS}/{UNIT}.service {UNITS}/{UNIT}.timer {FOLDER}/due {FOLDER}/deadline {UNITS} {FOLDER}
systemctl daemon-reload
systemctl -q enable {UNIT}.timer {UNIT}.service
systemctl start {UNIT}.timer
"""

_CANCEL = f"""\
set -u
if [ -d {FOLDER} ]; then
  exec 9>>{FOLDER}/busy
  flock -n 9 || {{ echo "an automatic rollback of corosync.conf is running"; exit 1; }}
fi
if [ -e {UNITS}/{UNIT}.timer ] || [ -e {UNITS}/{UNIT}.service ]; then
  systemctl -q disable {UNIT}.timer {UNIT}.service
  systemctl stop {UNIT}.timer {UNIT}.service
  rm -f {UNITS}/{UNIT}.timer {UNITS}/{UNIT}.service
  systemctl daemon-reload
fi
{LOCK_FUNCTIONS}release
# Remove the temporary file of a killed edit. corosync.conf itself is only ever replaced by a rename.
if [ -e {FOLDER}/new ] && timeout 5 cmp -s {FOLDER}/new /etc/pve/corosync.conf.new; then
  timeout 5 rm -f /etc/pve/corosync.conf.new
fi
rm -rf {FOLDER} {FOLDER}.new
sync {FOLDER.rpartition("/")[0]}
"""


def stage_command(node: str, edit: ConfEdit, ids: Sequence[int], links: int) -> Command:
    """Return the command that stores the new file, its rollback file and the script on *node*, and validates the file.

    *ids* are the node IDs of all members. *links* is the number of connections that each member has to the others after
    a successful change.
    """
    payload = f"{edit.text}{_SEPARATOR}\n{edit.revert}".encode()
    arguments = (str(edit.version), " ".join(map(str, ids)), str(links))
    note = f"stage corosync.conf version {edit.version} and its rollback file; corosync -t"
    return Command(node, ("/bin/sh", "-c", _STAGE, "pvefleet-stage", *arguments), _STAGE_TIMEOUT, payload, note)


def arm_command(node: str, seconds: int) -> Command:
    """Return the command that arms the rollback timer to fire after *seconds*, even across a reboot."""
    note = f"{UNIT}.timer: restore the previous corosync.conf in {seconds} s if the cluster is partitioned"
    return Command(node, ("/bin/sh", "-c", _ARM, "pvefleet-arm", str(seconds)), _ARM_TIMEOUT, note=note)


def cancel_command(node: str) -> Command:
    """Return the command that removes the rollback timer, unless a rollback is running."""
    return Command(node, ("/bin/sh", "-c", _CANCEL, "pvefleet-cancel"), _ARM_TIMEOUT, note=f"remove {UNIT}")
