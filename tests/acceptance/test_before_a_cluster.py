"""Requirements that every node must meet before a cluster is created or another node joins it."""

from __future__ import annotations

import re

import pytest
from testinfra.host import Host

from parsers import storage_cfg

MAX_LATENCY_MS = 5.0
MAX_CLOCK_SKEW_SECONDS = 1.0
LOCAL_STORAGE_CHECKS = {
    "zfspool": ("pool", "zfs list -H -o name %s"),
    "lvm": ("vgname", "vgs %s"),
    "lvmthin": ("vgname", "vgs %s"),
}
"""Map each local storage type to the option that names its pool or volume group, and a command that finds it.

Directory storages are not listed, because Proxmox VE creates their directories itself.
"""


def test_host_name_resolves_to_a_local_address(host: Host) -> None:
    resolved = {line.split()[0] for line in host.check_output("getent ahosts $(uname -n)").splitlines()}
    local_addresses = set(re.findall(r"inet6? ([^/ ]+)", host.check_output("ip -o addr show scope global")))
    assert resolved & local_addresses
    assert not {address for address in resolved if address.startswith("127.") or address == "::1"}


def test_other_node_names_resolve_correctly(host: Host, other_nodes: dict[str, str]) -> None:
    for name, address in other_nodes.items():
        resolved = host.run("getent ahosts %s", name).stdout.split()
        # Nodes connect to each other by address, so another node's name need not resolve.
        assert not resolved or address in resolved, name


def test_pmxcfs_is_mounted_and_writable(host: Host) -> None:
    assert host.run("grep -q ' /etc/pve fuse' /proc/self/mounts").succeeded
    assert host.check_output("stat -c %A /etc/pve/local") == "lrwxr-xr-x"


def test_node_has_no_guests(joining_node: Host) -> None:
    # In a node's own directory, find fails if the LRM renames its temporary status file meanwhile.
    command = "find /etc/pve/nodes/*/*/ -path '*/qemu-server/*.conf' -o -path '*/lxc/*.conf'"
    assert joining_node.check_output(command) == ""


def test_node_has_no_leftover_cluster_configuration(newcomer: Host) -> None:
    files = ("/etc/corosync/authkey", "/etc/corosync/corosync.conf")
    assert [path for path in files if newcomer.file(path).exists] == []
    assert newcomer.run("systemctl is-active corosync").stdout.strip() != "active"


def test_clock_matches_the_other_nodes(host: Host, clock_offsets: dict[str, tuple[float, float]]) -> None:
    own_offset, own_uncertainty = clock_offsets[host.check_output("uname -n")]
    skewed = {
        name: offset - own_offset
        for name, (offset, uncertainty) in clock_offsets.items()
        if abs(offset - own_offset) > MAX_CLOCK_SKEW_SECONDS + own_uncertainty + uncertainty
    }
    assert skewed == {}


def test_clock_is_synchronized_by_ntp(host: Host) -> None:
    assert host.check_output("timedatectl show -p NTPSynchronized --value") == "yes"


def test_ssh_key_login_works_between_members(host: Host, other_nodes: dict[str, str], members: dict[str, Host]) -> None:
    if host.check_output("uname -n") not in members:
        pytest.skip("SSH keys are exchanged when the node joins")
    refused = {}
    for name in other_nodes.keys() & members.keys():
        known_hosts = f"/etc/pve/nodes/{name}/ssh_known_hosts /etc/ssh/ssh_known_hosts"
        options = f"-o BatchMode=yes -o ConnectTimeout=5 -o HostKeyAlias={name} -o UserKnownHostsFile='{known_hosts}'"
        result = host.run(f"ssh {options} root@{other_nodes[name]} true </dev/null")
        refused |= {name: result.stderr.strip()} if result.failed else {}
    assert refused == {}


def test_node_has_the_pools_and_volume_groups_of_local_storages(newcomer: Host, member: Host) -> None:
    missing = [
        storage.id
        for storage in storage_cfg.read(f"{member.check_output('cat /etc/pve/storage.cfg')}\n")
        if storage.type in LOCAL_STORAGE_CHECKS and not (storage.disabled or storage.nodes or storage.shared)
        if newcomer.run(
            LOCAL_STORAGE_CHECKS[storage.type][1], storage.get(LOCAL_STORAGE_CHECKS[storage.type][0])
        ).failed
    ]
    assert missing == []


def test_node_has_the_bridges_common_to_all_members(newcomer: Host, member: Host, members: dict[str, Host]) -> None:
    def bridges(host: Host) -> set[str]:
        return {path.split("/")[4] for path in host.run("ls -d /sys/class/net/*/bridge").stdout.split()}

    common_bridges = bridges(member).intersection(*map(bridges, members.values()))
    assert common_bridges - bridges(newcomer) == set()


def test_cluster_has_no_qdevice(member: Host) -> None:
    assert "device {" not in member.check_output("cat /etc/pve/corosync.conf")


def test_all_nodes_run_the_same_major_release(all_hosts: tuple[Host, ...]) -> None:
    versions = [host.check_output("pveversion").split("/")[1] for host in all_hosts]
    assert len({version.split(".")[0] for version in versions}) == 1, versions


@pytest.mark.parametrize("port", [22, 8006])
def test_other_nodes_accept_connections_on_tcp_port(host: Host, other_nodes: dict[str, str], port: int) -> None:
    refused = [
        name
        for name, address in other_nodes.items()
        if host.run("timeout 3 bash -c %s", f"exec 3<>/dev/tcp/{address}/{port}").failed
    ]
    assert refused == []


def test_full_size_packets_reach_other_nodes_with_low_latency(host: Host, peer_addresses: set[tuple[str, str]]) -> None:
    for name, address in sorted(peer_addresses):
        device = re.search(r"dev (\S+)", host.check_output("ip -o route get %s", address))
        assert device, name
        size = int(host.check_output("cat /sys/class/net/%s/mtu", device[1])) - (48 if ":" in address else 28)
        output = host.run("ping -n -c 3 -i 0.2 -w 3 -M do -s %s %s", str(size), address).stdout
        times = sorted(float(milliseconds) for milliseconds in re.findall(r" time[=<]([\d.]+) ms", output))
        assert times, f"{name} does not reply to packets of {size} bytes to {address}"
        assert times[len(times) // 2] < MAX_LATENCY_MS, f"{name}, {address}"
