"""The allow lists for a node's own files, its kernel command line and its mounts."""

from __future__ import annotations

from pvefleet.core.node_runtime.allow_list.lines import WORD, WORDS, Format
from pvefleet.core.node_runtime.allow_list.mounts import MOUNT_OPTIONS, MOUNT_SOURCE

_NAME = r"[A-Za-z0-9][\w.-]*"

HOSTNAME = Format((_NAME,))
HOSTS = Format((rf"[ \t]*(?:\d+(?:\.\d+){{3}}|[0-9a-fA-F]*:[0-9a-fA-F:]+)(?:[ \t]+{_NAME})+",))
RESOLVER = Format((rf"(?:nameserver|search|domain|options)[ \t]+{WORDS}",))
INTERFACES = Format(
    (
        r"[ \t]*(?:auto|allow-\w+|iface|source(?:-directory)?|address|netmask|gateway|broadcast|network|pointopoint|mtu"
        r"|hwaddress|metric|accept_ra|autoconf|slaves|dns-(?:nameservers|search)|vrf(?:-table)?|ip6?-forward|arp-accept"
        rf"|(?:bridge|bond|vlan|vxlan|link)[-_][\w-]+|ovs_(?:type|bridge|ports|bonds|mtu|options))[ \t]+{WORDS}",
    ),
    r"[ \t]*((?:pre-|post-)?(?:up|down)|alias|ovs_extra|wpa-[a-z-]+)[ \t]+",
)
FSTAB = Format(
    (rf"[ \t]*(?:{MOUNT_SOURCE})[ \t]+[\w./\\-]+[ \t]+[\w.,]+[ \t]+(?P<items>\S+)(?:[ \t]+\d){{0,2}}",),
    items=MOUNT_OPTIONS,
)
SSH = Format(
    (
        r"(?i)[ \t]*(?:Include|Host|Port|ListenAddress|AddressFamily|HostKey|Ciphers|MACs|\w+Algorithms|UsePAM"
        r"|\w+Authentication|AuthenticationMethods|PermitRootLogin|(?:Allow|Deny)(?:Users|Groups)"
        r"|StrictModes|ClientAlive\w+|ServerAlive\w+|Max(?:Startups|Sessions|AuthTries)|LoginGraceTime|UseDNS|LogLevel"
        r"|(?:X11|AllowTcp|AllowStreamLocal|AllowAgent|Disable)Forwarding|PrintMotd|(?:Accept|Send)Env|HashKnownHosts"
        rf"|StrictHostKeyChecking|ConnectTimeout|IdentityFile|(?:User|Global)KnownHostsFile)[ \t=]+{WORDS}",
        rf"(?i)[ \t]*Match(?:[ \t]+(?:all|(?:User|Group|Host|(?:Local)?Address|LocalPort)[ \t]+{WORD}))+",
        r"(?i)[ \t]*AuthorizedKeysFile[ \t][\w./% \t-]+",
        rf"(?i)[ \t]*Subsystem[ \t]+sftp[ \t]+{WORD}",
    ),
    r"(?i)[ \t]*(\w+Command|SetEnv|Banner|ProxyJump|User)[ \t=]+",
)
SYSCTL = Format((r"[ \t]*-?(?:kernel|vm|net|fs|user|dev)[./][\w./*-]+[ \t]*=(?:[ \t]*-?\d{1,20}\b)+",))
KERNEL_OPTION = Format(
    (
        r"ro|rw|quiet|splash|nomodeset|(?:root|boot|rootdelay|rootfstype|resume|console|video|(?:intel_|amd_)?iommu"
        r"|pci|pcie_\w+|vfio[-_]pci\.ids|(?:default_)?hugepages(?:z)?|mitigations|isolcpus|nmi_watchdog|panic|crashkernel"
        r"|net\.ifnames|ipv6\.disable|\w+\.max_cstate|nvme_core\.\w+|systemd\.unified_cgroup_hierarchy|apparmor"
        rf"|initcall_blacklist|modprobe\.blacklist|split_lock_detect|zfs\.\w+)={WORD}",
    ),
    r"([\w.-]+)=",
)
MOUNT = Format((rf"(?:{MOUNT_SOURCE}) [\w.]+ r[ow]", r"(?P<source>\S+) [\w.]+ r[ow]"), has_trailing_comments=False)
"""The source, type and ``ro`` or ``rw`` of a mounted file system."""
