"""The allow lists for the files in /etc/pve, other than the configurations of guests."""

from __future__ import annotations

from pvefleet.core.node_runtime.allow_list.lines import WORD, WORDS, Format
from pvefleet.core.node_runtime.allow_list.mounts import MOUNT_OPTIONS

_OPTION_KEY = r"([a-z][a-z0-9_-]*):[ \t]*"
_ADDRESS = r"(?:(?:[0-9]{1,3}\.){3}[0-9]{1,3}|\[(?:[0-9a-f]{0,4}:){2,7}[0-9a-f]{1,4}\])(?::[0-9]{1,5})?"


def sections(keys: str, *others: str, items: str = "(?!)") -> Format:
    """Return the format with headers such as ``dir: local``, and indented options with the *keys*."""
    allowed = (
        r"[a-z][a-z0-9-]*:[ \t]*[\w.:-]+",
        rf"[ \t]+(?:{keys})(?:[ \t]+[^\r]*)?",
        r"[ \t]+[A-Za-z][\w.-]*[ \t]+[01]",
    )
    return Format((*others, *allowed), r"[ \t]*((?<=[ \t])[A-Za-z][\w.-]*|[a-z_-]+)[ \t]+", items)


STORAGE = sections(
    r"content(?:-dirs)?|nodes|disable|shared|path|pool|data-pool|vgname|thinpool|base|mountpoint|is_mountpoint|format"
    r"|sparse|blocksize|snapshot-as-volume-chain|preallocation|server2?|port|export|share|subdir|smbversion|datastore"
    r"|portal|target|monhost|namespace|krbd|fuse|fs-name|volume|transport|username|domain|fingerprint|bwlimit|mkdir"
    r"|prune-backups|maxfiles|max-protected-backups|create-(?:base-path|subdirs)|saferemove(?:[_-]\w+)?|tagged_only"
    r"|nocow|nowritecache|iscsiprovider|lio_tpg|comstar_[ht]g|zfs-base-path|skip-cert-verification",
    r"[ \t]+options[ \t]+(?P<items>\S+)",
    # The servers of a third-party plugin.
    rf"[ \t]+[\w-]*(?:host|portal|server|controller|address)s?[ \t]+{_ADDRESS}(?:[,; ]+{_ADDRESS})*",
    # The key itself is in /etc/pve/priv.
    r"[ \t]+encryption-key[ \t]+(?:[0-9a-f]{2}:){7,31}[0-9a-f]{2}",
    items=MOUNT_OPTIONS,
)
REPLICATION = sections(r"target|source|schedule|rate|disable|remove_job")
HA = sections(
    r"state|group|max_restart|max_relocate|failback|auto-rebalance|nodes|restricted|nofailback|resources|affinity"
    r"|strict|disable|order",
    # A drain marks the rules that it has suspended.
    r"[ \t]+comment[ \t]+\[(?:suspended|unrestricted) by pvefleet for [\w.-]+\] ?(?P<comment>.*)",
)._replace(has_trailing_comments=False)
BACKUP_KEYS = (
    r"enabled|schedule|repeat-missed|all|exclude|pool|vmid|node|storage|dumpdir|tmpdir|mode|compress|bwlimit|ionice"
    r"|prune-backups|remove|maxfiles|protected|fleecing|performance|pbs-change-detection-mode|notification-mode"
    r"|mailnotification|quiet|stdexcludes|lockwait|stopwait|pigz|zstd"
)
JOBS = sections(rf"{BACKUP_KEYS}|realm|scope|enable-new|remove-vanished")
VZDUMP = Format((rf"(?:{BACKUP_KEYS}):[ \t]*{WORDS}",), _OPTION_KEY)
MAPPING = Format(
    (r"[A-Za-z][\w-]*", r"[ \t]+map[ \t]+(?P<items>[^\r]*)", r"[ \t]+[a-z][\w-]*[ \t]+[01]"),
    r"[ \t]+([a-z][\w-]*)[ \t]+",
    r"(?:node|path|id|subsystem-id|iommugroup)=[^\r]*",
)
DATACENTER = Format(
    (
        r"(?:keyboard|language|console|fencing|ha|crs|migration|migration_unsecure|replication|max_workers|bwlimit"
        rf"|mac_prefix|next-id):[ \t]*{WORDS}",
    ),
    _OPTION_KEY,
)
NODE = Format((rf"(?:acme|acmedomain\d|wakeonlan|startall-onboot-delay|ballooning-target):[ \t]*{WORDS}",), _OPTION_KEY)
USERS = Format(
    (
        r"user:[^\s:]+:\d*:\d*:(?P<first_name>[^:]*):(?P<last_name>[^:]*):(?P<email>[^:]*):(?P<comment>[^:]*):"
        r"(?:x:|(?P<keys>[^:]*):)?",
        r"token:[^\s:]+:\d*:\d*:(?P<comment>[^:]*):?",
        r"group:[\w.-]+:[^\s:]*:(?P<comment>[^:]*):?",
        r"pool:[\w./-]+:(?P<comment>[^:]*):[\d,;]*:[\w.,;-]*:?",
        r"role:[\w.-]+:[\w.,]*:",
        r"acl:[01]:[\w./-]+:[^\s:]+:[\w.,-]+:",
    ),
    has_trailing_comments=False,
)
_ADDRESS = r"(?:\d{1,3}(?:\.\d{1,3}){3}|[0-9a-fA-F]{0,4}(?::[0-9a-fA-F]{0,4}){2,7})(?:/\d{1,3})?"
FIREWALL = Format(
    (
        r"(?i)[ \t]*\[(?:options|aliases|rules|(?:ipset|group)[ \t]+[\w-]+)\]",
        r"(?i)[ \t]*(?:enable|ebtables|policy_\w+|log_\w+|nf_conntrack_\w+|nftables|nosmurfs|tcpflags|\w+_log_level|ndp"
        rf"|protection_synflood\w*|dhcp|ipfilter|macfilter|radv):[ \t]*{WORD}",
        r"(?i)[ \t]*\|?(?:(?:in|out|forward)[ \t]+(?:\w+\()?(?:accept|drop|reject)\)?|group[ \t]+[\w-]+)"
        rf"(?:[ \t]+--?(?:i|iface|p|proto|source|dest|[sd]port|log|icmp-type)[ \t]+{WORD})*",
        rf"[ \t]*(?:[A-Za-z][\w-]*[ \t]+|![ \t]*)?{_ADDRESS}",
        r"[ \t]*!?(?:dc|guest)/[\w-]+",
    )
)
COROSYNC = Format(
    (
        r"[ \t]*(?:[a-z_]+[ \t]*\{|\})",
        # The token is a timeout. The commands of the QDevice's heuristics are free text.
        r"[ \t]*(?:name|nodeid|ring\d_addr|quorum_votes|cluster_name|config_version|version|ip_version|secauth"
        r"|transport|(?:link|rrp)_mode|(?:link|ring)number|bindnetaddr|mcast(?:addr|port)|crypto_\w+|keyfile"
        r"|knet_\w+|token(?:_[a-z_]+)?|consensus|join|send_join|merge|hold|max_messages|window_size|netmtu|provider"
        r"|two_node|wait_for_all|last_man_standing(?:_window)?|auto_tie_breaker(?:_node)?|allow_downscale"
        r"|model|(?:expected_)?votes|host|port|tls|algorithm|tie_breaker|(?:sync_|connect_)?timeout|interval|mode"
        r"|debug|to_(?:syslog|stderr|logfile)|logfile|(?:syslog|logfile)_priority|syslog_facility|timestamp|subsys"
        r"|downcheck|\w+_const|heartbeat_failures_allowed|max_network_delay"
        rf"|force_ip_version|block_unlisted_ips|sched_rr|priority|move_to_root_cgroup|[ug]id)[ \t]*:[ \t]*(?:{WORDS})?",
    ),
    r"[ \t]*([a-z][a-z0-9_]*)[ \t]*:[ \t]*",
)
