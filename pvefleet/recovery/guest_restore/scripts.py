"""The commands that verify an archive, set the original aside, restore a backup, and put the original back."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.engine.attempts import RECORD_FUNCTION
from pvefleet.engine.procedure import REFUSED, Command, Queued
from pvefleet.facts.archive_configs import DiskContent
from pvefleet.facts.detached import FOLDER
from pvefleet.failover.takeover_steps import CONFIG_DIRECTORIES
from pvefleet.guests.guest_lanes import BEGIN_SECONDS
from pvefleet.recovery.guest_restore import progress
from pvefleet.recovery.guest_restore.archive_check import DAMAGED, check_command
from pvefleet.recovery.guest_restore.choice import ChosenBackup
from pvefleet.recovery.guest_restore.native import native_commands
from pvefleet.recovery.guest_restore.options import RestoreOptions
from pvefleet.recovery.guest_restore.placement import target_storage
from pvefleet.recovery.guest_restore.premise import OldVolume, RestoredGuest
from pvefleet.recovery.guest_restore.volume_listing import LIST_VOLUMES

ASIDE = "/etc/pve/pvefleet-replaced"
"""Has a directory for each restore, with the configurations and firewall rules of the guests that it replaced."""
LEFTOVERS = "leftovers"
"""The kind of the receipt whose log lists what failed restores have left, each followed by a comma: a ZFS dataset, a
volume ID, or ``STORAGE:`` for a storage that could not be listed."""
TASK_SECONDS = 7 * 86400.0
_COMMAND_SECONDS = 30.0
_LIST_SECONDS = 25

# Every script takes the VMID and the key of the restore first.
_COMMON = f"""\
set -u
{RECORD_FUNCTION}\
id=$1 key=$2 aside={ASIDE}/$2 marker={FOLDER}/.restore-$1-$2
shift 2
refuse() {{ echo "$1"; exit {REFUSED}; }}
receipt() {{ note "$1-$id-$key" && echo 0 >"{FOLDER}/$1-$id-$key/exit"; }}
require_stopped() {{
  pid=
  {{ read -r pid <"/run/qemu-server/$id.pid"; }} 2>/dev/null
  if {{ [ -n "$pid" ] && grep -qsazx -- "$id" "/proc/$pid/cmdline"; }} ||
    grep -qs "@/var/lib/lxc/$id/command" /proc/net/unix; then
    refuse "guest $id is running"
  fi
}}
require_no_config() {{
  [ -d /etc/pve/nodes ] || refuse "/etc/pve is not mounted"
  for file in /etc/pve/nodes/*/qemu-server/"$id.conf" /etc/pve/nodes/*/lxc/"$id.conf"; do
    [ ! -e "$file" ] || refuse "guest $id has a configuration: $file"
  done
}}
set_aside() {{
  kept=$aside/$2 number=1
  while [ -e "$kept" ]; do number=$((number + 1)) kept=$aside/$2.$number; done
  {{ mkdir -p "$aside" || [ -d "$aside" ]; }} && mv "$1" "$kept"
}}
"""

# The marker exists from the start of a native restore until its result is handled. It lists the target storages and
# the volumes that the VMID had on them before, so any further volume was created by that restore. Such a volume is
# never freed, because the restore may have completed just before a crash, and the guest may have run since.
_ATTEMPTS = f"""\
has_leftovers=
volumes_on() {{
  listing=$(timeout -k 1 "$2" {shlex.join(LIST_VOLUMES)} "$1" "$id" </dev/null) || return
  printf '%s\\n' "$listing" | awk -v prefix="$1:" 'index($0, prefix) == 1 && !/vm-[0-9]+-cloudinit/'
}}
list_targets() {{
  printf '%s\\n' "$1" | while read -r storage pool; do
    [ -z "$storage" ] || {{ echo "storage $storage $pool" && volumes_on "$storage" 0; }} || exit
  done
}}
write_marker() {{
  new={FOLDER}/.new-restore-$id
  printf '%s\\n' "$1" >"$new" && sync "$new" && mv "$new" "$marker" && sync {FOLDER}
}}
is_leftover() {{
  grep -qxF "$2" "$1" && return 1
  # After another run's attempt, the operator may have restored the guest by other means.
  [ "$1" = "$marker" ] || ! grep -qsF "$2" "$aside/$id.conf" /etc/pve/nodes/*/*/"$id.conf"
}}
report_leftover() {{
  has_leftovers=yes record={FOLDER}/{LEFTOVERS}-$id-$key
  {{ [ -s "$record/exit" ] || receipt {LEFTOVERS}; }} && printf '%s,' "$1" >>"$record/log"
}}
rename_leftover() {{
  kept=$1/failed-$key-$2 number=1
  while zfs list -H -o name "$kept" >/dev/null 2>&1; do number=$((number + 1)) kept=$1/failed-$key.$number-$2; done
  report_leftover "$kept" && zfs rename "$1/$2" "$kept" || return
  zfs set refreservation=none "$kept" || :
}}
keep_leftovers() {{
  while read -r kind storage pool; do
    [ "$kind" = storage ] || continue
    # An offline storage must not keep the original guest from being put back.
    volumes=$(volumes_on "$storage" {_LIST_SECONDS} 2>/dev/null) || report_leftover "$storage:" || return
    for volume in $volumes; do
      is_leftover "$1" "$volume" || continue
      if [ -n "$pool" ]; then rename_leftover "$pool" "${{volume#*:}}"; else report_leftover "$volume"; fi || return
    done
  done <"$1"
}}
clear_failed_attempts() {{
  for attempt in {FOLDER}/.restore-"$id"-*; do
    [ -e "$attempt" ] || continue
    require_stopped
    [ "$attempt" != "$marker" ] || [ ! -e "$1" ] || set_aside "$1" "$id.failed" || exit {REFUSED}
    keep_leftovers "$attempt" || exit {REFUSED}
    rm "$attempt"
  done
}}
"""

_VERIFY = f"""\
{_COMMON}\
{progress.SHELL_FUNCTIONS}\
path=$(pvesm path "$1") || exit {REFUSED}
echo "reading $path"
start_progress "$1" "$2"
shift 2
output=$("$@" "$path" 2>&1)
status=$?
stop_progress
[ $status = 0 ] || refuse "{DAMAGED}: $(printf '%s\\n' "$output" | sed -n '/./ {{s/ *$//; p; q}}')"
receipt verified
"""

# A node that has rejoined keeps its guest, because it may start the guest at any moment.
_MOVE_CONFIG = f"""\
{_COMMON}\
config=$1 offline=$2
[ -e "$config" ] || exit 0
require_stopped
[ -z "$offline" ] || grep -q "\\"$offline\\": *{{ *\\"id\\": *[0-9]*, *\\"online\\": *0[ ,}}]" /etc/pve/.members ||
  refuse "$offline has rejoined the cluster"
set_aside "$config" "$id.conf"
"""

# Without a configuration, no volume of this VMID is in use, and none is a restored one. A new run also finds
# the volumes of an interrupted restore here, which must not pass for the original's.
_RENAME = f"""\
{_COMMON}\
{_ATTEMPTS}\
require_stopped
require_no_config
while [ $# -ge 3 ]; do
  zfs list -H -o name "$2" >/dev/null 2>&1 || zfs rename "$1" "$2" || exit {REFUSED}
  [ "$3" = 0 ] || zfs set refreservation=none "$2"
  for attempt in {FOLDER}/.restore-"$id"-*; do
    storage=$(awk -v pool="${{1%/*}}" '$1 == "storage" && $3 == pool {{print $2; exit}}' "$attempt" 2>/dev/null)
    [ -z "$storage" ] || ! is_leftover "$attempt" "$storage:${{1##*/}}" || report_leftover "$2" || exit
  done
  shift 3
done
"""

_CLEAR = f"""\
{_COMMON}\
{_ATTEMPTS}\
clear_failed_attempts "$1"
"""

# An interrupted restore may have left a partial volume under the original's name. If the pool has no space for
# the original's reservation, the volume returns as a thin one.
_RENAME_BACK = f"""\
{_COMMON}\
exists() {{ zfs list -H -o name "$1" >/dev/null 2>&1; }}
while [ $# -ge 3 ]; do
  if exists "$2"; then
    require_no_config
    if exists "$1"; then
      failed=${{2%/*}}/failed-${{2##*/old-}}
      zfs rename "$1" "$failed" || exit {REFUSED}
      zfs set refreservation=none "$failed"
    fi
    [ "$3" = 0 ] || zfs set "refreservation=$3" "$2"
    zfs rename "$2" "$1" || exit {REFUSED}
  elif ! exists "$1" && ! exists "${{2%/*}}"; then
    refuse "cannot rename $2 back: its ZFS pool is suspended or not imported"
  fi
  shift 3
done
"""

_FINISH_UNDO = f"""\
{_COMMON}\
old=$1
[ ! -e "$aside/$id.fw" ] || cp "$aside/$id.fw" "/etc/pve/firewall/$id.fw" || exit
if [ -n "$old" ] && [ -e "$aside/$id.conf" ]; then
  require_no_config
  mv "$aside/$id.conf" "$old" || exit
fi
receipt returned
"""

# The native restore overwrites the guest's firewall rules. If it fails, pct deletes them, and qmrestore leaves a
# placeholder configuration, which may have an identity and the backup's identity as a pending change.
# A cloud-init volume has a fixed name, and no data: Proxmox VE generates its content at each start.
_RESTORE = f"""\
{_COMMON}\
{_ATTEMPTS}\
{progress.SHELL_FUNCTIONS}\
config=$1 old=$2 targets=$3 cloudinit=$4 settings=$5 archive=$6 bytes=$7 firewall=/etc/pve/firewall/$id.fw
shift 7
require_stopped
clear_failed_attempts "$config"
before=$(list_targets "$targets") || exit {REFUSED}
if [ -n "$old" ] && [ -e "$old" ]; then set_aside "$old" "$id.conf" || exit {REFUSED}; fi
require_no_config
if [ -e "$firewall" ] && [ ! -e "$aside/$id.fw" ]; then
  {{ mkdir -p "$aside" || [ -d "$aside" ]; }} && cp "$firewall" "$aside/$id.fw" || exit
fi
rm -rf {FOLDER}/restored-"$id"-* {FOLDER}/returned-"$id"-*
write_marker "$before" || exit
if [ -n "$cloudinit" ]; then
  for volume in $(pvesm list "$cloudinit" --vmid "$id" | grep -oE "^[^ ]*[:/]vm-$id-cloudinit(\\.[a-z0-9]+)? "); do
    pvesm free "$volume"
  done
fi
start_progress "$archive" "$bytes"
"$@"
status=$?
stop_progress
if [ $status = 0 ] && eval "$settings"; then
  receipt restored && exec rm -rf "$marker" {FOLDER}/verified-"$id"-*
  exit 1
fi
grep -qsvxE '(memory: 128|meta: .*|\\[PENDING\\])?' "$config"
[ $? != 1 ] || rm "$config"
[ ! -e "$config" ] && keep_leftovers "$marker" || exit 1
rm "$marker"
if [ -e "$aside/$id.fw" ]; then cp "$aside/$id.fw" "$firewall"; else rm -f "$firewall"; fi || exit 1
[ -z "$old" ] || [ ! -e "$aside/$id.conf" ] || mv "$aside/$id.conf" "$old" || exit 1
[ -z "$has_leftovers" ] || exit 1
exit {REFUSED}
"""


@dataclass(frozen=True, slots=True)
class GuestCommands:
    """Builds the commands for one guest. *key* identifies the restore in the names of receipts and kept files."""

    guest: RestoredGuest
    backup: ChosenBackup
    options: RestoreOptions
    key: str

    @property
    def task(self) -> str:
        """The name of the guest's queued task. It has no key, so that the task of an aborted run blocks a new one."""
        return f"restore-{self.guest.vmid}"

    def verify(self) -> Command:
        """Return the command that reads the archive through."""
        volid, check = self.backup.volid, check_command(self.backup.volid)
        arguments = (volid, str(self.backup.size), *check)
        return self._queued(_VERIFY, arguments, f"{shlex.join(check)} $(pvesm path {volid})")

    def set_aside(self) -> Iterator[Command]:
        """Yield the commands that move the old configuration out of the cluster, and then rename the ZFS volumes."""
        if old := self.guest.old:
            node, offline = (self.guest.node, old.pve_node) if old.offline else (old.node, "")
            note = f"mv {self._old_config} {ASIDE}/{self.key}/"
            yield self._script(node, _MOVE_CONFIG, (self._old_config, offline), note, may_refuse=True)
        yield from self._rename(back=False)

    def put_back(self) -> Iterator[Command]:
        """Yield the commands that revert :meth:`set_aside`. The configuration returns only if all volumes have."""
        node, old = self.guest.node, self._old_config
        note = "set aside the configuration and volumes of a failed restore, if any"
        seconds = _COMMAND_SECONDS * (1 + len(self.guest.targets))
        yield self._script(node, _CLEAR, (self._new_config,), note, may_refuse=True, seconds=seconds)
        yield from self._rename(back=True)
        note = f"mv {ASIDE}/{self.key}/{self.guest.vmid}.conf {old}" if old else "put back the firewall rules, if any"
        yield self._script(node, _FINISH_UNDO, (old,), note, may_refuse=False)

    def restore(self) -> Command:
        """Return the command that runs the native restore. If it moves the old configuration, a failure returns it."""
        guest, storage = self.guest, self.options.storage
        restore, settings = native_commands(self.backup, guest.vmid, storage)
        old = "" if guest.has_aside_step else self._old_config
        generated = [disk for disk in self.backup.disks if disk.content is DiskContent.CLOUD_INIT]
        cloud_init = target_storage(generated[0], storage) if generated and guest.vmid == guest.original else ""
        shown = (
            f"mv {old} {ASIDE}/{self.key}/" if old else "",
            f"free the old cloud-init volume on {cloud_init}, if any" if cloud_init else "",
            shlex.join(restore),
            shlex.join(settings),
        )
        targets = "\n".join(map(" ".join, guest.targets))
        # qmrestore reports its own progress.
        followed = (self.backup.volid, str(self.backup.size if self.backup.is_file and guest.type == "lxc" else 0))
        arguments = (self._new_config, old, targets, cloud_init, shlex.join(settings), *followed, *restore)
        return self._queued(_RESTORE, arguments, "; ".join(filter(None, shown)))

    @property
    def _new_config(self) -> str:
        return f"/etc/pve/local/{CONFIG_DIRECTORIES[self.guest.type]}/{self.guest.vmid}.conf"

    @property
    def _old_config(self) -> str:
        old = self.guest.old
        return f"/etc/pve/nodes/{old.pve_node}/{CONFIG_DIRECTORIES[old.type]}/{self.guest.vmid}.conf" if old else ""

    def _rename(self, *, back: bool) -> Iterator[Command]:
        by_node: dict[str, list[OldVolume]] = {}
        for volume in self.guest.volumes:
            by_node.setdefault(volume.node, []).append(volume)
        for node, volumes in by_node.items():
            pairs = [(volume.dataset, volume.aside) for volume in volumes]
            note = "; ".join(f"zfs rename {' '.join(pair[::-1] if back else pair)}" for pair in pairs)
            for volume in (volume for volume in volumes if volume.reservation):
                value = f"{volume.reservation} {volume.dataset}" if back else f"none {volume.aside}"
                note += f"; zfs set refreservation={value}"
            names = [name for volume in volumes for name in (volume.dataset, volume.aside, str(volume.reservation))]
            script, seconds = _RENAME_BACK if back else _RENAME, _COMMAND_SECONDS * len(pairs)
            yield self._script(node, script, names, note, may_refuse=back, seconds=seconds)

    def _argv(self, script: str, arguments: Sequence[str]) -> tuple[str, ...]:
        return ("/bin/sh", "-c", script, "pvefleet-restore", str(self.guest.vmid), self.key, *arguments)

    def _script(
        self,
        node: str,
        script: str,
        arguments: Sequence[str],
        note: str,
        *,
        may_refuse: bool,
        seconds: float = _COMMAND_SECONDS,
    ) -> Command:
        return Command(node, self._argv(script, arguments), seconds, note=note, may_refuse=may_refuse)

    def _queued(self, script: str, arguments: Sequence[str], note: str) -> Command:
        queued = Queued(self.task, TASK_SECONDS, self.options.parallel, revocable=True)
        return Command(self.guest.node, self._argv(script, arguments), BEGIN_SECONDS, note=note, queued=queued)
