"""Cases for the programs that report on the network, names and SSH."""

from __future__ import annotations

import re
from pathlib import Path
from unittest.mock import Mock, patch

from pvefleet.cli.evidence import probe
from pvefleet.cli.evidence.probe import ProbeSign
from pvefleet.facts.guests.room import HOST_RESOURCES
from pvefleet.facts.host.firewall import CLUSTER_FILE, FIREWALL
from pvefleet.facts.host.health import HEALTH
from pvefleet.facts.host.neighbors import NEIGHBORS
from pvefleet.facts.host.network import NETWORK
from pvefleet.facts.observation import ProblemKind
from pvefleet.facts.pve.node_logins import NODE_LOGINS, TRANSFER_NETWORKS
from pvefleet.facts.quorum import split_probe
from pvefleet.facts.sources import Source
from pvefleet.features.diagnosis.sources.boot_system import BOOT_HOSTNAME
from pvefleet.features.diagnosis.sources.nics_program import udev_names
from pvefleet.features.membership import pairs_program, trust_qnetd_command
from tests.outputs.case import empty, failing, known, reads, rows
from tests.outputs.replay import ReplayNode

FAILED = ProblemKind.FAILED
_ADDRESSES = {"127.0.0.1", "::1", "10.77.0.11", "10.6.0.1", "fd77::11", "172.16.0.1", "192.168.100.211"}


@reads(
    rows("debian-12/ip/addresses", _ADDRESSES),
    rows("debian-13/ip/addresses", _ADDRESSES),
    empty("debian-13/ip/addresses-none", ProblemKind.NOT_UNDERSTOOD),
    failing("debian-13/ip/addresses-denied", FAILED),
)
def active_addresses(node: ReplayNode) -> object:
    node.write("/etc/pve/datacenter.cfg", "migration: secure,network=10.77.0.0/24\n")
    networks = known(node.facts(TRANSFER_NETWORKS))
    assert networks.addresses_in(networks.network_for("migration")) == ("10.77.0.11",)
    return {address for address in networks.addresses if not address.startswith("fe80:")}


@reads(
    rows(
        "debian-13/ip/interfaces",
        {
            "vmbr0": ("bridge", ["10.77.0.11/24", "10.6.0.1/24", "fd77::11/64"]),
            "vmbr1000v20": ("bridge", ["10.5.0.1/24"]),
            "vmbr0.4000": ("vlan", ["192.168.100.211/22", "172.16.0.1/32"]),
        },
    ),
    failing("debian-13/ip/interfaces-denied", FAILED),
)
def interfaces(node: ReplayNode) -> object:
    return {
        link.name: (link.kind, [f"{own.address}/{own.prefix}" for own in link.addresses if own.scope == "global"])
        for link in known(node.facts(NETWORK, "interfaces").interfaces)
        if link.name.startswith("vmbr")
    }


@reads(
    rows("debian-12/ip/bridges debian-12/ip/openvswitch-not-loaded", {"vmbr0", "vmbr1000v20"}),
    rows("debian-13/ip/bridges debian-13/ip/openvswitch-not-loaded", {"vmbr0", "vmbr1000v20"}),
    empty("debian-13/ip/bridges-none debian-13/ip/openvswitch-not-loaded", set()),
    failing("debian-13/ip/bridges-denied", FAILED),
)
def bridges(node: ReplayNode) -> object:
    return known(node.facts(HOST_RESOURCES, "room-machinery").machinery).bridges


@reads(
    rows(
        "debian-13/ip/routes-4 debian-13/ip/routes-6 debian-13/systemctl/firewalls",
        {
            *("10.6.0.0/24", "10.77.0.0/24", "10.201.0.0/16", "10.202.0.0/16", "192.168.100.0/22"),
            *("fd77::/64", "fe80::/64"),
        },
        real=("stat",),
    ),
    empty("debian-13/ip/routes-4-none debian-13/ip/routes-6-none debian-13/systemctl/firewalls", set(), ("stat",)),
    failing("debian-13/ip/routes-4-denied debian-13/ip/routes-6-denied debian-13/systemctl/firewalls", FAILED),
)
def routes(node: ReplayNode) -> object:
    node.write(CLUSTER_FILE, "[OPTIONS]\nenable: 1\n")
    return set(known(node.facts(FIREWALL)).routes)


@reads(
    rows("debian-13/systemctl/firewalls debian-13/ip/routes-4 debian-13/ip/routes-6", False, ("stat",)),
    failing("debian-13/systemctl/firewalls-no-bus", FAILED),
)
def firewall_is_running(node: ReplayNode) -> object:
    node.write(CLUSTER_FILE, "[OPTIONS]\nenable: 1\n")
    return known(node.facts(FIREWALL)).running


@reads(
    rows(
        "debian-13/ip/neighbors debian-13/getent/addresses",
        [
            split_probe.NeighbourEntry("10.77.0.12", "vmbr0", "be:5f:00:f5:4f:15", "REACHABLE"),
            split_probe.NeighbourEntry("10.77.0.113", "vmbr0", "", "FAILED"),
            split_probe.NeighbourEntry("fd77::12", "vmbr0", "be:5f:00:f5:4f:15", "REACHABLE"),
        ],
    ),
    empty("debian-13/ip/neighbors-none debian-13/getent/addresses", []),
    failing("debian-13/ip/neighbors-denied", []),
)
def neighbors_of_links(node: ReplayNode) -> object:
    pings, neighbors, *_ = split_probe.probe_sources([], ["10.77.0.12", "10.77.0.113", "fd77::12"])
    return list(split_probe.parse_probe(node.answers(pings, neighbors)).neighbours)


@reads(
    rows("debian-13/getent/nodes", {"pve01": ("fd77::11", "10.77.0.11"), "pve-node-02": ("10.77.0.12",)}),
    failing(
        "debian-13/getent/nodes-unknown debian-13/getent/own-unknown debian-13/getent/peer-unknown",
        {"pve01": (), "pve-node-02": ()},
    ),
)
def node_names(node: ReplayNode) -> object:
    node.write("/proc/sys/kernel/hostname", "pve01\n")
    node.write("/etc/corosync/corosync.conf", "    name: pve01\n    name: pve-node-02\n")
    return {resolved.name: resolved.addresses for resolved in known(node.facts(HEALTH, "names").names)}


@reads(
    rows("debian-13/getent/boot-files debian-13/getent/boot", (("fd77::11", "10.77.0.11"),) * 2),
    empty("debian-13/getent/boot-files-unknown debian-13/getent/boot-unknown", ((), ())),
)
def boot_hostname(node: ReplayNode) -> object:
    node.write("/etc/hostname", "pve01\n")
    hostname = known(node.facts(BOOT_HOSTNAME))
    return hostname.in_hosts, hostname.resolved


@reads(
    rows("debian-13/ping/full-size", (0.481, True, 5, 5)),
    empty("debian-13/ping/full-size-lost debian-13/ping/small-unreachable", (None, False, 0, 5)),
    failing("debian-13/ping/too-long debian-13/ping/small", (0.338, False, 5, 5)),
)
def link_quality(node: ReplayNode) -> object:
    *_, size, _, source, target = node.captures[0].argv
    replayed = Mock(run=lambda argv, **_: Mock(stdout=node.run(argv).text))
    with patch.object(pairs_program, "subprocess", replayed):
        return pairs_program.ping(source, target, int(size) + 28)


@reads(
    rows("debian-13/ping/alive", ProbeSign.ALIVE),
    empty("debian-13/ping/silent", ProbeSign.SILENT),
    failing("debian-13/ping/no-route", ProbeSign.UNKNOWN),
)
def sign_of_life(node: ReplayNode) -> object:
    source = Source("ping", f"ping {' '.join(probe.PING_OPTIONS)} {node.captures[0].argv[-1]}", 5)
    return probe._ping(node.answers(source).by_name["ping"])[0]


@reads(
    rows("debian-13/udevadm/onboard", ["eno3", "enp0s3"]),
    rows("debian-13/udevadm/pci", ["enp0s2"]),
    empty("debian-13/udevadm/loopback", []),
    failing("debian-13/udevadm/missing", []),
)
def next_nic_names(node: ReplayNode) -> object:
    return udev_names(Path(node.captures[0].argv[-1]), "")


@reads(
    rows("debian-13/sshd/defaults", (".ssh/authorized_keys", ".ssh/authorized_keys2")),
    failing("debian-13/sshd/bad-option", FAILED),
)
def authorized_keys_files(node: ReplayNode) -> object:
    return known(node.facts(HEALTH, "key-files").key_files)


@reads(
    rows("debian-13/ssh-keyscan/ed25519", "ssh-ed25519"),
    empty("debian-13/ssh-keyscan/refused debian-13/ssh-keyscan/refused-ecdsa debian-13/ssh-keyscan/refused-rsa", None),
    failing(
        "debian-13/ssh-keyscan/no-route debian-13/ssh-keyscan/no-route-ecdsa debian-13/ssh-keyscan/no-route-rsa", None
    ),
)
def host_key_of_the_qnetd_server(node: ReplayNode) -> object:
    key = trust_qnetd_command._read_keys(node, node.captures[0].argv[-1], ()).server_host_key
    return key and key.type


@reads(
    rows("debian-13/ssh/accepted", (0, "", "")),
    failing("debian-13/ssh/changed-key", (255, "", "Host key verification failed.")),
    failing("debian-13/ssh/no-route", (255, "", "No route to host")),
)
def node_logins(node: ReplayNode) -> object:
    line = " ".join(node.captures[0].argv)
    peer, address = re.search(r"HostKeyAlias=(\S+) .* root@(\S+)", line).groups()
    node.write("/etc/pve/.members", f'{{\n  "{peer}": {{ "id": 2, "online": 1, "ip": "{address}"}}\n}}\n')
    node.write("/etc/pve/datacenter.cfg", "migration: secure,network=10.77.0.0/24\n")
    if "UserKnownHostsFile" in line:
        node.write(f"/etc/pve/nodes/{peer}/ssh_known_hosts")
    (login,) = known(node.facts(NODE_LOGINS))
    return login.status, login.greeting, re.split(r"[.:] ", login.error)[-1]


@reads(
    rows(
        "iproute2-neighbors/ip/several",
        {"192.0.2.9": "bc:24:11:0a:0b:96", "192.0.2.200": "02:00:00:00:00:c8", "2001:db8::50": "bc:24:11:0a:0b:97"},
    ),
    empty("iproute2-neighbors/ip/empty", {}),
    failing("debian-13/ip/neighbors-json-denied", FAILED),
)
def mac_addresses_of_neighbors(node: ReplayNode) -> object:
    return known(node.facts(NEIGHBORS))
