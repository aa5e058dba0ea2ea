"""The commands that verify an archive, set the original aside, restore a backup, and put the original back."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from pvefleet.core.grouping import grouped
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine.attempts import RECORD_FUNCTION
from pvefleet.engine.commands import REFUSED, UNLIMITED, Command, Queued
from pvefleet.facts.runs.detached import FOLDER
from pvefleet.features.guests.sources.archive_configs import DiskContent
from pvefleet.features.guests.steps.guest_lanes import BEGIN_SECONDS
from pvefleet.features.recovery.guest_restore import progress
from pvefleet.features.recovery.guest_restore.archive_check import DAMAGED, check_command
from pvefleet.features.recovery.guest_restore.choice import ChosenBackup
from pvefleet.features.recovery.guest_restore.native import native_commands
from pvefleet.features.recovery.guest_restore.options import RestoreOptions
from pvefleet.features.recovery.guest_restore.placement import target_storage
from pvefleet.features.recovery.guest_restore.premise import RestoredGuest
from pvefleet.features.recovery.guest_restore.volume_listing import LIST_VOLUMES
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES

ASIDE = "/etc/pve/pvefleet-replaced"
"""Has a directory for each restore, with the configurations and firewall rules of the guests that it replaced."""
LEFTOVERS = "leftovers"
"""The kind of the receipt whose log lists what failed restores have left, each followed by a comma: a ZFS dataset, a
volume ID, or ``STORAGE:`` for a storage that could not be listed."""
_COMMAND_SECONDS = 30.0

_COMMON = shell_script(__package__, "common.sh", RECORD_FUNCTION, ASIDE=ASIDE, TASKS=FOLDER, REFUSED=REFUSED)
_LIST_VOLUMES = f'list_volumes() {{ timeout -k 1 "$2" {shlex.join(LIST_VOLUMES)} "$1" "$id" </dev/null; }}'
_ATTEMPTS = shell_script(__package__, "attempts.sh", _LIST_VOLUMES, LEFTOVERS=LEFTOVERS, TASKS=FOLDER, REFUSED=REFUSED)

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

_RENAME_BACK = shell_script(__package__, "rename_back.sh", _COMMON, REFUSED=REFUSED)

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

_RESTORE = shell_script(
    __package__, "restore.sh", _COMMON, _ATTEMPTS, progress.SHELL_FUNCTIONS, TASKS=FOLDER, REFUSED=REFUSED
)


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
            argv = self._argv(_MOVE_CONFIG, self._old_config, offline)
            yield Command(node, argv, _COMMAND_SECONDS, note=note, may_refuse=True)
        yield from self._rename(back=False)

    def put_back(self) -> Iterator[Command]:
        """Yield the commands that revert :meth:`set_aside`. The configuration returns only if all volumes have."""
        node, old = self.guest.node, self._old_config
        note = "set aside the configuration and volumes of a failed restore, if any"
        seconds = _COMMAND_SECONDS * (1 + len(self.guest.targets))
        yield Command(node, self._argv(_CLEAR, self._new_config), seconds, note=note, may_refuse=True)
        yield from self._rename(back=True)
        note = f"mv {ASIDE}/{self.key}/{self.guest.vmid}.conf {old}" if old else "put back the firewall rules, if any"
        yield Command(node, self._argv(_FINISH_UNDO, old), _COMMAND_SECONDS, note=note)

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
        by_node = grouped((volume.node, volume) for volume in self.guest.volumes)
        for node, volumes in by_node.items():
            pairs = [(volume.dataset, volume.aside) for volume in volumes]
            note = "; ".join(f"zfs rename {' '.join(pair[::-1] if back else pair)}" for pair in pairs)
            for volume in (volume for volume in volumes if volume.reservation):
                value = f"{volume.reservation} {volume.dataset}" if back else f"none {volume.aside}"
                note += f"; zfs set refreservation={value}"
            names = [name for volume in volumes for name in (volume.dataset, volume.aside, str(volume.reservation))]
            script, seconds = _RENAME_BACK if back else _RENAME, _COMMAND_SECONDS * len(pairs)
            yield Command(node, self._argv(script, *names), seconds, note=note, may_refuse=back)

    def _argv(self, script: str, *arguments: str) -> tuple[str, ...]:
        return ("/bin/sh", "-c", script, "pvefleet-restore", str(self.guest.vmid), self.key, *arguments)

    def _queued(self, script: str, arguments: Sequence[str], note: str) -> Command:
        queued = Queued(self.task, UNLIMITED, self.options.parallel, revocable=True)
        return Command(self.guest.node, self._argv(script, *arguments), BEGIN_SECONDS, note=note, queued=queued)
