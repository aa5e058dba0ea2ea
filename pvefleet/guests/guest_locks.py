"""Taking off a lock that a task has left on a guest: only where none works on it, looked at anew on the node itself."""

from __future__ import annotations

from collections.abc import Sequence

from pvefleet.engine.procedure import REFUSED, Command
from pvefleet.facts.guest_configs import LIVE_TASKS
from pvefleet.guests.guest_inventory import CONSOLES
from pvefleet.guests.guest_lanes import PROGRAMS, PlacedGuest

_SECONDS = 30.0
FOLDERS = {"qemu": "qemu-server", "lxc": "lxc"}
"""Where a node's guests of each type have their configurations, below ``/etc/pve/local``."""

# A task is in the list before it locks anything. Where there is none, nobody holds the lock; and who takes one from now
# on finds the old one, and fails. Somebody who looks at the guest's screen is a task, too, and changes nothing. One
# backup can be of many guests: of a machine it holds "backup" alone, of a container also what its own snapshot, vzdump,
# takes. Where *own* names a snapshot that is not whole, the lock is of that one. What is mounted, trimmed or imported
# by hand has a lock and no task. The guest that a clone becomes is locked as one that is being made.
UNLOCK = f"""\
set -u
program=$1 folder=$2 id=$3
shift 3
conf=/etc/pve/local/$folder/$id.conf
lock=$(sed -n '/^\\[/q; s/^lock: //p' "$conf")
refuse() {{ echo "$1"; exit {REFUSED}; }}
for one; do
  [ "$one" = "$lock" ] || continue
  tasks=$({LIVE_TASKS}) || refuse "the list of running tasks could not be read"
  tasks=$(echo "$tasks" | grep -vE ':({"|".join(sorted(CONSOLES))}):')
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
"""Takes program, folder, number and locks. Its status is not 0 where a lock could not be taken off."""


def unlock(place: PlacedGuest, locks: Sequence[str], *, only_if: str = "") -> Command:
    """Return the command that takes one of these *locks* off, if the guest has it and no task works on the guest.

    *only_if* tells an operator when it does anything.
    """
    words = (PROGRAMS[place.type], FOLDERS[place.type], str(place.vmid), *locks)
    shown = f"{words[0]} unlock {place.vmid}{f', {only_if}' if only_if else ''}"
    argv = ("/bin/sh", "-c", UNLOCK, "pvefleet-unlock", *words)
    return Command(place.node, argv, _SECONDS, note=shown, may_refuse=True)
