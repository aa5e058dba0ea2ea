"""Remove a lock that a task has left on a guest, after checking on the node itself that no task is using it."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.guest_configs import LIVE_TASKS
from pvefleet.guests.guest_lanes import PROGRAMS, PlacedGuest
from pvefleet.guests.inventory import CONSOLE_TASKS

_SECONDS = 30.0
CONFIG_DIRECTORIES = {"qemu": "qemu-server", "lxc": "lxc"}
"""The directory below ``/etc/pve/local`` that holds the configurations of each guest type."""

# A task appears in the task list before it sets a lock. So if there is no task, the lock has no holder, and a task that
# starts later fails on the old lock. Console sessions are tasks too, but change nothing. One backup task can cover many
# guests: on a VM it holds only the lock "backup", and on a container also the locks for its own snapshot, vzdump. If
# $own names an incomplete snapshot, the lock belongs to that snapshot. A manual mount, fstrim or import sets a lock
# without a task. The new guest of a clone operation is locked like a guest that is being created.
UNLOCK_SCRIPT = f"""\
set -u
program=$1 folder=$2 id=$3
shift 3
conf=/etc/pve/local/$folder/$id.conf
lock=$(sed -n '/^\\[/q; s/^lock: //p' "$conf")
refuse() {{ echo "$1"; exit {REFUSED}; }}
for one; do
  [ "$one" = "$lock" ] || continue
  tasks=$({LIVE_TASKS}) || refuse "the list of running tasks could not be read"
  tasks=$(echo "$tasks" | grep -vE ':({"|".join(sorted(CONSOLE_TASKS))}):')
  many=no
  case $lock in
  backup) many=yes ;;
  snapshot*)
    ! grep -q '^\\[vzdump]' "$conf" || many=yes
    [ -z "${{own:-}}" ] || [ -z "$(sed -n "/^\\[$own]/,/^\\[/s/^snapstate: //p" "$conf")" ] || many=no ;;
  mounted)
    ! mountpoint -q "/var/lib/lxc/$id/rootfs" || refuse "CT $id is mounted; unmount it first: pct unmount $id" ;;
  clone) many=clone ;;
  create)
    many=clone
    ! pgrep -f "qm importovf $id( |\\$)" >/dev/null || refuse "qm importovf is still running for VM $id" ;;
  fstrim)
    ! pgrep -f "pct fstrim $id( |\\$)" >/dev/null || refuse "pct fstrim is still running for CT $id" ;;
  esac
  case $many:$lock:$tasks in
  *":$id:"* | yes:*:vzdump::* | clone:*:qmclone:* | clone:*:vzclone:*) refuse "a task is still using guest $id" ;;
  esac
  "$program" unlock "$id"
done
"""
"""Arguments: program, directory, VMID and lock names. The exit status is not 0 if a lock could not be removed."""


def unlock_command(place: PlacedGuest, locks: Sequence[str], *, only_if: str = "") -> Command:
    """Return the command that removes the guest's lock if it is one of *locks* and no task is using the guest.

    *only_if* is shown in the plan as the condition under which the command has an effect.
    """
    arguments = (PROGRAMS[place.type], CONFIG_DIRECTORIES[place.type], str(place.vmid), *locks)
    shown = f"{arguments[0]} unlock {place.vmid}{f', {only_if}' if only_if else ''}"
    argv = ("/bin/sh", "-c", UNLOCK_SCRIPT, "pvefleet-unlock", *arguments)
    return Command(place.node, argv, _SECONDS, note=shown, may_refuse=True)
