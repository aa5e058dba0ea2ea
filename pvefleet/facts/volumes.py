"""The volumes on non-ZFS storages, as each storage lists them. Used only to find orphaned snapshots.

:mod:`pvefleet.guests.volume_snapshots` knows how each storage type names its snapshots. A storage that does not respond
or has an unknown type is still included, and is marked as incompletely read.
"""

from __future__ import annotations

from dataclasses import dataclass

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, scaled_timeout


@dataclass(frozen=True, slots=True)
class StorageVolumes:
    """One storage, as one node sees it.

    Attributes:
        type: ``dir``, ``lvmthin``, ``rbd`` and so on.
        complete: whether the storage was read completely.
        names: the volumes by their native names, such as ``100/vm-100-disk-0.qcow2`` or ``snap_vm-100-disk-0_before``.
        internal_snapshots: the internal snapshots of qcow2 files, each as file name and snapshot name.
    """

    storage: str
    type: str
    complete: bool
    names: tuple[str, ...]
    internal_snapshots: tuple[tuple[str, str], ...]


_NAME = "volumes"

# Proxmox VE provides the storage "local" even if storage.cfg lacks it or does not exist.
_LOCAL = "/var/lib/vz"

# Skips storages that are disabled, restricted to other nodes, or not for disks. The path comes last, because it may
# contain spaces.
_STORAGES = r"""
function out() {
  if (id != "" && !off && disks && (nodes == "" || index("," nodes ",", "," own ",")))
    print type "|" id "|" chain "|" user "|" monitors "|" within "|" place
}
/^[a-z]+: / {
  out(); type = $1; sub(/:$/, "", type); id = $2; disks = 1; if (id == "local") implied = ""
  nodes = off = chain = user = monitors = within = place = ""; next
}
{ value = $0; sub(/^[ \t]*[^ \t]+[ \t]*/, "", value) }
$1 == "content" { disks = value ~ /images|rootdir/ }
$1 == "disable" { off = value != "0" }
$1 == "nodes" { nodes = value }
$1 == "snapshot-as-volume-chain" { if (value !~ /^(0|no|off|false)$/) chain = "chain" }
$1 == "username" { user = value }
$1 == "monhost" { gsub(/[ ;,]+/, ",", value); monitors = value }
$1 == "namespace" || $1 == "thinpool" { within = value }
$1 == "path" || $1 == "vgname" || $1 == "pool" { place = value }
END { out(); if (implied != "") print "dir|local|||||" implied }
"""

_READ = f"""\
cd /etc/pve || exit 3
own=$(readlink local) && own=${{own#nodes/}} && [ -n "$own" ] || exit 3
config=
[ ! -e storage.cfg ] || config=$(cat storage.cfg) || exit 3
local={_LOCAL}
[ -d "$local/images" ] || local=
files() {{
  # An unmounted share has no such directory, and must not be mistaken for a storage without snapshots.
  found=$(cd "$1/images" && timeout {scaled_timeout(5)} find . -mindepth 2 -maxdepth 2 -printf '%P\\n') || return
  [ -n "$found" ] || return 0
  echo "$found" | sed 's/^/name\\t/'
  [ -z "$2" ] || return 0
  echo "$found" | {{ grep '\\.qcow2$' || :; }} | while read -r file; do
    tags=$(timeout {scaled_timeout(5)} qemu-img snapshot -U -l "$1/images/$file") || exit
    echo "$tags" | awk -v file="$file" 'NR > 2 {{print "inside\\t" file "\\t" $2}}'
  done
}}
logical() {{
  found=$(timeout {scaled_timeout(5)} lvs --noheadings -o lv_name ${{2:+-S "pool_lv=$2"}} "$1") || return
  echo "$found" | sed -n 's/^ *\\([^ ]\\)/name\\t\\1/p'
}}
ceph() {{
  conf=/etc/pve/priv/ceph/$1.conf key=/etc/pve/priv/ceph/$1.keyring user=${{2:-admin}} monitors=$3 within=$4
  [ -r "$conf" ] || conf=/etc/pve/ceph.conf
  set -- -p "${{5:-rbd}}" -c "$conf"
  [ -z "$within" ] || set -- "$@" --namespace "$within"
  [ -z "$monitors" ] || set -- "$@" -m "$monitors"
  [ ! -r "$key" ] || set -- "$@" -n "client.$user" --keyring "$key"
  found=$(timeout {scaled_timeout(5)} rbd "$@" ls -l) || return
  echo "$found" | awk 'NR > 1 {{print "name\\t" $1}}'
}}
printf '%s\\n' "$config" | awk -v own="$own" -v implied="$local" '{_STORAGES}' |
while IFS='|' read -r type id chain user monitors within place; do
  case $type in zfspool | iscsi | iscsidirect | pbs | esxi) continue ;; esac
  printf 'storage\\t%s\\t%s\\n' "$id" "$type"
  case $type in
  dir | nfs | cifs | cephfs | glusterfs | btrfs) files "${{place:-/mnt/pve/$id}}" "$chain" ;;
  lvm | lvmthin) logical "$place" "$within" ;;
  rbd) ceph "$id" "$user" "$monitors" "$within" "$place" ;;
  *) false ;;
  esac </dev/null 2>/dev/null && echo whole
done
exit 0
"""

SOURCES = (Source(_NAME, _READ, 20, needs_pmxcfs=True),)


def parse_volumes(answers: Answers) -> Seen[tuple[StorageVolumes, ...]]:
    """Return the volumes on each storage of a node, except ZFS storages and types that never hold a snapshot."""
    return answers.read(_NAME, "storages", _parse)


def _parse(text: str) -> tuple[StorageVolumes, ...]:
    found: list[tuple[str, str, list[list[str]]]] = []
    for number, line in enumerate(text.splitlines(), 1):
        kind, *columns = line.split("\t")
        if kind == "storage" and len(columns) == 2:
            found.append((columns[0], columns[1], []))
        elif found and (kind, len(columns)) in (("whole", 0), ("name", 1), ("inside", 2)):
            found[-1][2].append([kind, *columns])
        else:
            raise ParseError(_NAME, "expected a storage or a volume", line=number, excerpt=line)
    return tuple(
        StorageVolumes(
            storage,
            type_,
            complete=["whole"] in rows,
            names=tuple(row[1] for row in rows if row[0] == "name"),
            internal_snapshots=tuple((row[1], row[2]) for row in rows if row[0] == "inside"),
        )
        for storage, type_, rows in found
    )


VOLUMES = ParsedSection("volumes", SOURCES, parse_volumes)
"""Volumes and snapshots on non-ZFS storages that support snapshots. Expensive; used to find orphans."""
