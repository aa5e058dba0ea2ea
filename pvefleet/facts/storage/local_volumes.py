"""The names of the volumes on a node's own storages. Shared storages are left out, because a share can hang."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping

from parsers.errors import ParseError
from pvefleet.core.storage.listing import awk_listers
from pvefleet.core.storage.types import known_types
from pvefleet.facts.observation import Seen
from pvefleet.facts.probes import split_probes, with_probes
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, expecting, if_listed, read_once

LocalVolumes = Mapping[str, Seen[frozenset[str]]]
"""By storage, the last component of each volume's name. Only ZFS, LVM, Btrfs and directory storages are listed."""

_NAME, _CONFIG = "local-volumes", "/etc/pve/storage.cfg"
_STORAGES = r"""
function out() { if (!skip && place != "") print lister[type], id, place }
/^[^ \t#]+:[ \t]/ {
  out(); type = $1; sub(/:$/, "", type); id = $2; skip = !index(" " local_types " ", " " type " "); place = ""; next
}
{ value = $0; sub(/^[ \t]*[^ \t]+[ \t]*/, "", value) }
$1 == "content" && value !~ /images|rootdir/ || $1 == "content-dirs" { skip = 1 }
($1 == "disable" || $1 == "shared") && value !~ /^(0|no|off|false)$/ { skip = 1 }
$1 == "nodes" && !index("," value ",", "," own ",") { skip = 1 }
$1 == "path" || $1 == "vgname" || $1 == "pool" { place = value }
END { out() }
"""
_LOCAL_TYPES = " ".join(name for name, storage_type in known_types().items() if storage_type.location_options)
_SELECT = f"-v local_types={shlex.quote(_LOCAL_TYPES)} {shlex.quote(awk_listers() + _STORAGES)}"
_LIST = f"""\
config() {{ {if_listed(_CONFIG, read_once(_CONFIG))}; }}
own=$(readlink /etc/pve/local) && config=$(config) || exit 3
storages=$(printf '%s\\n' "$config" | awk -v own="${{own#nodes/}}" {_SELECT})
while read -r lister id place; do
  case $lister in
  zfs) probe "storage-$id" zfs list -H -o name -t filesystem,volume -d 1 "$place" ;;
  lvs) probe "storage-$id" lvs --reportformat json -o lv_name "$place" ;;
  files) probe "storage-$id" find -L "$place/images" -mindepth 2 -maxdepth 2 ;;
  # A raw image is a subvolume whose name lacks the suffix.
  subvolumes) probe "storage-$id" find -L "$place/images" -mindepth 2 -maxdepth 2 -printf '%f\\n%f.raw\\n' ;;
  esac
done <<END
$storages
END
"""


def _read_names(text: str) -> frozenset[str]:
    if text.lstrip().startswith("{"):
        with expecting("lvs", "expected a JSON report of logical volumes", text):
            return frozenset(str(row["lv_name"]) for report in json.loads(text)["report"] for row in report["lv"])
    return frozenset(line.rpartition("/")[2] for line in text.splitlines())


def _read_storages(text: str) -> LocalVolumes:
    probes = split_probes(text)
    if "script" not in probes.by_name:
        raise ParseError(_NAME, "expected the end of the listing", excerpt=text[:80])
    storages = (key.removeprefix("storage-") for key in probes.by_name if key != "script")
    return {name: probes.read(f"storage-{name}", f"the volumes of storage {name}", _read_names) for name in storages}


_SOURCE = Source(_NAME, with_probes(_NAME, 5, _LIST), 8, needs_pmxcfs=True)
LOCAL_VOLUMES = section_of(_SOURCE, "the volumes of the local storages", _read_storages, notes_only=True)
