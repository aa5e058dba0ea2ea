"""The allow lists for the further files that a restore or a standby needs from a download without secrets."""

from __future__ import annotations

import json
import re

from pvefleet.core.node_runtime.allow_list.cluster_formats import BACKUP_KEYS, sections
from pvefleet.core.node_runtime.allow_list.lines import WORD, WORDS, Format, Line, placeholder
from pvefleet.core.node_runtime.allow_list.mounts import MOUNT_OPTIONS, MOUNT_SOURCE

_VZDUMP_OPTIONS = rf"(?:[ \t]+--(?:{BACKUP_KEYS})[ \t=](?:{WORD}|'{WORD}'))*"
_CRON_JOB = (
    rf"(?:[\w*,/-]+[ \t]+){{5}}root[ \t]+vzdump(?:[ \t]+\d+)*{_VZDUMP_OPTIONS}"
    rf"(?:(?P<mailto>[ \t]+--mailto[ \t=]\S+){_VZDUMP_OPTIONS})?"
)
_NOTHING = object()
_UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"

FORMATS = {
    r"/etc/pve/vzdump\.cron": Format((r'PATH="[\w/:]+"', _CRON_JOB)),
    r"/etc/pve/ha/pvefleet-states": Format((r"(?:vm|ct):\d+ [a-z]+",)),
    r"/etc/pve/ha/crm_commands": Format(
        (rf"(?:migrate|relocate|stop|(?:dis)?arm-ha|\w+-node-maintenance)(?: {WORDS})?",)
    ),
    r"/etc/pve/sdn/(?:zones|vnets|subnets|controllers)\.cfg": sections(
        r"zone|vnet|tag|bridge|nodes|mtu|ipam|dhcp(?:-range|-dns-server)?|gateway|peers|fabric|controller|asn|node|mac"
        r"|vlan-protocol|vrf-vxlan|vxlan-port|exitnodes(?:-primary)?|rt-import|loopback|ebgp-multihop"
    ),
    r"/etc/systemd/system/[^/]+\.mount": Format(
        (
            r"\[(?:Unit|Mount|Install)\]",
            r"Description=(?P<description>.*)",
            rf"What=(?:{MOUNT_SOURCE})",
            r"Options=(?P<items>\S+)",
            rf"(?:Where|Type|TimeoutSec|WantedBy|RequiredBy|Requires|Wants|After|Before)={WORDS}",
        ),
        r"([A-Z][A-Za-z]+)=",
        MOUNT_OPTIONS,
        has_trailing_comments=False,
    ),
    r"/etc/iscsi/initiatorname\.iscsi": Format((r"InitiatorName=(?:iqn|eui|naa)\.[\w.:-]+",)),
    r"/etc/nvme/host(?:nqn|id)": Format((r"nqn\.[\w.:-]+", _UUID)),
    r"/etc/sub[ug]id": Format((r"[\w.-]+:\d+:\d+",)),
    r"/etc/frr/daemons": Format((r"[a-z0-9_]+=(?:yes|no)",), r"([a-z0-9]+_options)="),
    r"/layout/packages\.tsv": Format((r"[a-zA-Z ]{3}\t[a-z0-9][\w.+:-]*(?:\t[\w.+:~-]+)?",)),
    r"/layout/zpool-status\.txt": Format(
        (r" *(?:pool: [\w.:-]+|state: [A-Z]+|config:)", r"\t *[\w./:-]+ +[A-Z]+(?: +[\d.]+[KM]?){3}")
    ),
}

RECORDS = {
    r"/etc/pve/ha/manager_status": (
        r"timestamp|master_node|node_status(?:/[^/]+)?|node_request(?:/[^/]+(?:/maintenance)?)?|disarm/(?:mode|state)"
        r"|service_status(?:/[^/]+/(?:node|state|uid|running|target|timeout|maintenance_node|failed_nodes|cmd))?"
    ),
    r"/etc/pve/nodes/[^/]+/lrm_status": r"timestamp|state|mode|results(?:/.+/(?:sid|state|exit_code))?",
    r"/etc/pve/pvefleet-held-guests\.json": (
        r"format|disabled_jobs|guests/\d+/(?:by|since|complete|released|ha_state|onboot|replication_jobs|stand_ins"
        r"|missing_options|backup_jobs(?:/[^/]+)?|site/(?:name|data_time|from_backup)"
        r"|identity(?:/(?:type|uid|uuid|ctime|macs|name))?)"
    ),
    r"/etc/pve/pvefleet-takeovers/\d+\.json": (
        r"format|vmid|source|source_vmid|identity|backup|taken|key|name|newest_offered"
    ),
    r"/layout/ip-address\.json": (
        r"ifname|altnames|link_type|address|permaddr|master|mtu|linkinfo/(?:info_kind|info_slave_data/perm_hwaddr)"
        r"|addr_info(?:/(?:local|prefixlen|scope))?"
    ),
}
"""The JSON files, with the paths of their allowed values. The index of a list is not part of a path."""


def check_record(allowed: str, text: str) -> Line:
    """Return what may leave the node of a JSON document, as one line."""
    try:
        document = json.loads(text)
        rest = _allowed_part(document, allowed, "")
    except (ValueError, RecursionError):
        rest = document = _NOTHING
    if rest is _NOTHING:
        return Line(placeholder(text), None, ("line",))
    line = json.dumps(rest) + "\n"
    return Line(line, line, () if rest == document else ("other fields",))


def _allowed_part(value: object, allowed: str, path: str) -> object:
    if value and isinstance(value, list):
        items = (_allowed_part(item, allowed, path) for item in value)
        return [item for item in items if item is not _NOTHING] or _NOTHING
    if value and isinstance(value, dict):
        fields = ((key, _allowed_part(item, allowed, f"{path}/{key}")) for key, item in value.items())
        return {key: item for key, item in fields if item is not _NOTHING} or _NOTHING
    return value if re.fullmatch(allowed, path[1:]) or (not path and value in ({}, [])) else _NOTHING
