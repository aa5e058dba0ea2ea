"""The names of the volumes on a node's own storages. Shared storages are left out, because a share can hang."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import split_probes, with_probes
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, if_listed, read_once

LocalVolumes = Mapping[str, Seen[frozenset[str]]]
"""By storage, the last component of each volume's name. Only ZFS, LVM, Btrfs and directory storages are listed."""

_NAME, _CONFIG = "local-volumes", "/etc/pve/storage.cfg"
_STORAGES = r"""
function out() { if (!skip && place != "") print type, id, place }
/^[a-z]+: / { out(); type = $1; id = $2; skip = 0; place = ""; next }
{ value = $0; sub(/^[ \t]*[^ \t]+[ \t]*/, "", value) }
$1 == "content" && value !~ /images|rootdir/ || $1 == "content-dirs" { skip = 1 }
($1 == "disable" || $1 == "shared") && value !~ /^(0|no|off|false)$/ { skip = 1 }
$1 == "nodes" && !index("," value ",", "," own ",") { skip = 1 }
$1 == "path" || $1 == "vgname" || $1 == "pool" { place = value }
END { out() }
"""
_LIST = f"""\
config() {{ {if_listed(_CONFIG, read_once(_CONFIG))}; }}
own=$(readlink /etc/pve/local) && config=$(config) || exit 3
storages=$(printf '%s\\n' "$config" | awk -v own="${{own#nodes/}}" {shlex.quote(_STORAGES)})
while read -r type id place; do
  case $type in
  zfspool:) probe "storage-$id" zfs list -H -o name -t filesystem,volume -d 1 "$place" ;;
  lvm: | lvmthin:) probe "storage-$id" lvs --noheadings -o lv_name "$place" ;;
  dir:) probe "storage-$id" find -L "$place/images" -mindepth 2 -maxdepth 2 ;;
  # A raw image is a subvolume whose name lacks the suffix.
  btrfs:) probe "storage-$id" find -L "$place/images" -mindepth 2 -maxdepth 2 -printf '%f\\n%f.raw\\n' ;;
  esac
done <<END
$storages
END
"""


def _read_names(text: str) -> frozenset[str]:
    return frozenset(line.strip().rpartition("/")[2] for line in text.splitlines())


def _read_storages(text: str) -> LocalVolumes:
    probes = split_probes(text)
    if "script" not in probes.by_name:
        raise ParseError(_NAME, "expected the end of the listing", excerpt=text[:80])
    storages = (key.removeprefix("storage-") for key in probes.by_name if key != "script")
    return {name: probes.read(f"storage-{name}", f"the volumes of storage {name}", _read_names) for name in storages}


def _parse(answers: Answers) -> Seen[LocalVolumes]:
    return answers.read(_NAME, "the volumes of the local storages", _read_storages)


_SOURCE = Source(_NAME, with_probes(_NAME, 5, _LIST), 8, needs_pmxcfs=True)
LOCAL_VOLUMES = ParsedSection(_NAME, (_SOURCE,), _parse, notes_only=True)
