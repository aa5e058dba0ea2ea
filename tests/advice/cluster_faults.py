"""In-memory faults of quorum, corosync, pmxcfs and membership.

A fault with ``pairs=False`` needs nine or ten commands, which leaves none for a second fault.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from tests.advice.clusters import Cluster, Layout
from tests.advice.injection import Operator, fault
from tests.support.in_memory.node import COROSYNC, PMXCFS, QDEVICE
from tests.support.in_memory.programs import corosync, units
from tests.support.in_memory.programs.corosync import connect_qdevices

_CABLE = "cable"
_POWER_ON = "^power it on|bring .* back online"
_REMOVE_FROM_INVENTORY = r"remove \S+ from hosts.toml"
_CRASH = "received signal SEGV"


def _stop(cluster: Cluster, node: str, unit: str) -> None:
    units.stop(cluster.stage, node, unit)


def _cut_cables(cluster: Cluster, node: str, *links: int) -> Operator:
    cables = {(node, link) for link in links}
    cluster.model.cut |= cables
    return Operator({_CABLE: partial(cluster.model.cut.difference_update, cables)})


def _change_key(cluster: Cluster, node: str) -> None:
    host = cluster.model[node]
    host.key, host.key_changed_at = "b" * 64, cluster.stage.now
    cluster.wait(5.0)
    cluster.native(node, f"systemctl restart {COROSYNC}")


def _miss_a_conf_change(cluster: Cluster, node: str) -> None:
    _stop(cluster, node, COROSYNC)
    corosync.publish_conf(cluster.stage, "pve01", cluster.model.generate_conf(4))
    cluster.wait(20.0)
    cluster.native(node, f"systemctl start {COROSYNC}")


def _lose_power(cluster: Cluster, node: str) -> Operator:
    cluster.stage.power_off(node)
    return Operator({_POWER_ON: partial(cluster.boot, node)}, conditions=["can be started now", "is repaired"])


def _destroy_pve02(cluster: Cluster) -> Operator:
    cluster.stage.power_off("pve02")
    cluster.may_lose_writes.add(101)
    return Operator(
        {_REMOVE_FROM_INVENTORY: partial(cluster.model.listed.remove, "pve02")},
        conditions=["confirmed down", "permanently lost", "stays down"],
    )


# This fault is defined and injected first, because its write to /etc/pve needs the votes of both other nodes.
@fault("corosync-pve02 conf")
def node_missed_a_change_of_corosync_conf(cluster: Cluster) -> None:
    _miss_a_conf_change(cluster, "pve02")


@fault("corosync-pve02 corosync-pve03 conf", pairs=False, slow=True)
def node_missed_a_change_that_another_node_has_not_loaded(cluster: Cluster) -> None:
    host = cluster.model["pve03"]
    host.missed_reloads = {host.reloads + 1}
    _miss_a_conf_change(cluster, "pve02")


@fault("corosync-pve02")
def corosync_is_stopped(cluster: Cluster) -> None:
    _stop(cluster, "pve02", COROSYNC)


@fault("corosync-pve02 corosync-pve03")
def corosync_is_stopped_on_a_majority(cluster: Cluster) -> None:
    _stop(cluster, "pve02", COROSYNC)
    _stop(cluster, "pve03", COROSYNC)


@fault("corosync-pve03")
def corosync_hangs(cluster: Cluster) -> Operator:
    cluster.model["pve03"].corosync = "frozen"
    return Operator(conditions=["load is normal"])


@fault("cable-pve02")
def one_link_is_down(cluster: Cluster) -> Operator:
    return _cut_cables(cluster, "pve02", 1)


@fault("cable-pve03")
def both_links_of_a_node_are_down(cluster: Cluster) -> Operator:
    return _cut_cables(cluster, "pve03", 0, 1)


@fault("neighbours")
def static_neighbour_entries_are_wrong(cluster: Cluster) -> None:
    model = cluster.model
    model["pve02"].wrong_neighbours = {*model.addresses("pve01"), *model.addresses("pve03")}


@fault("udp")
def switch_drops_corosync_packets(cluster: Cluster) -> Operator:
    host = cluster.model["pve02"]
    host.is_udp_blocked = True
    return Operator({"UDP port": partial(setattr, host, "is_udp_blocked", False)})


@fault("corosync-pve02")
def authkey_differs(cluster: Cluster) -> None:
    _change_key(cluster, "pve02")


@fault("corosync-pve03")
def authkey_is_missing(cluster: Cluster) -> None:
    cluster.model["pve03"].key = ""
    cluster.native("pve03", f"systemctl restart {COROSYNC}")


@fault("corosync-pve03 conf")
def local_corosync_conf_has_a_syntax_error(cluster: Cluster) -> None:
    host = cluster.model["pve03"]
    host.local_conf = host.local_conf.rstrip().removesuffix("}")
    cluster.native("pve03", f"systemctl restart {COROSYNC}")


@fault("conf")
def local_corosync_conf_was_edited(cluster: Cluster) -> Operator:
    host = cluster.model["pve01"]
    host.local_conf = host.local_conf.replace("link_mode: passive", "link_mode: passive\n  token: 9000")
    return Operator(conditions=["/etc/pve is correct"])


@fault("votes")
def expected_votes_were_raised(cluster: Cluster) -> Operator:
    cluster.native("pve01", "pvecm expected 4")
    return Operator(conditions=["all nodes are online"])


@fault("pmxcfs-pve02")
def pmxcfs_crashed(cluster: Cluster) -> None:
    units.stop(cluster.stage, "pve02", PMXCFS, _CRASH)


@fault("pmxcfs-pve03")
def pmxcfs_hangs(cluster: Cluster) -> Operator:
    cluster.model["pve03"].pmxcfs = "hung"
    restart = partial(cluster.native, "pve03", f"systemctl restart {PMXCFS}")
    return Operator({"runbook pmxcfs-hangs": restart}, conditions=["load is normal"])


@fault("pmxcfs-pve02")
def pmxcfs_stays_read_only(cluster: Cluster) -> None:
    cluster.model["pve02"].pmxcfs = "read-only"


@fault("pmxcfs-pve03")
def pmxcfs_is_disconnected(cluster: Cluster) -> None:
    cluster.model.pmxcfs_disconnected.add("pve03")


def _break_pmxcfs(cluster: Cluster, node: str, error: str, repair: str) -> Operator:
    errors = cluster.model[node].start_errors
    errors[PMXCFS] = error
    units.stop(cluster.stage, node, PMXCFS, error)
    return Operator({repair: partial(errors.pop, PMXCFS)})


_UNRESOLVED = "[main] crit: Unable to resolve node name '{}' to a non-loopback IP address"
_DISK_FULL = "[database] crit: commit transaction failed: database or disk is full"


@fault("pmxcfs-pve02")
def pmxcfs_cannot_resolve_the_hostname(cluster: Cluster) -> Operator:
    return _break_pmxcfs(cluster, "pve02", _UNRESOLVED.format("pve02"), "add the node's name")


@fault("pmxcfs-pve03")
def pmxcfs_stopped_on_a_full_disk(cluster: Cluster) -> Operator:
    return _break_pmxcfs(cluster, "pve03", _DISK_FULL, "free (up )?space")


@fault("web")
def web_interface_is_stopped(cluster: Cluster) -> None:
    _stop(cluster, "pve01", "pveproxy")


@fault("ssh")
def sshd_is_stopped(cluster: Cluster) -> None:
    _stop(cluster, "pve03", "ssh")


@fault("hostname")
def hostname_was_changed(cluster: Cluster) -> None:
    cluster.native("pve02", "hostnamectl set-hostname new-name")


@fault("inventory")
def member_is_missing_from_the_inventory(cluster: Cluster) -> Operator:
    cluster.model.listed.remove("pve03")
    return Operator({"add pve03 to hosts.toml": partial(cluster.model.listed.append, "pve03")})


@fault("inventory", slow=True)
def removed_node_left_its_directory(cluster: Cluster) -> None:
    cluster.model.removed_nodes.append("pve09")


_ALL_OF_PVE02 = "corosync-pve02 pmxcfs-pve02 cable-pve02 neighbours udp hostname 101 101-0"
_ALL_OF_PVE03 = "corosync-pve03 pmxcfs-pve03 cable-pve03 ha-pve03 ssh pve03 103 104"


@fault(_ALL_OF_PVE03)
def node_without_replicas_lost_power(cluster: Cluster) -> Operator:
    return _lose_power(cluster, "pve03")


# Maintenance moves vm:100 to pve02. Recovering its data and ending the maintenance take more than ten commands.
@fault(f"{_ALL_OF_PVE02} maintenance")
def node_with_a_replicated_guest_lost_power(cluster: Cluster) -> Operator:
    return _lose_power(cluster, "pve02")


@fault(_ALL_OF_PVE02, pairs=False, slow=True)
def node_is_repaired_only_after_a_failover(cluster: Cluster) -> Operator:
    return replace(_lose_power(cluster, "pve02"), conditions=["stays down", "is repaired", "to keep it"])


@fault("ha 100 web conf", pairs=False, slow=True)
def node_with_an_ha_guest_lost_power(cluster: Cluster) -> Operator:
    return replace(_lose_power(cluster, "pve01"), conditions=["is repaired", "to keep it"])


@fault(_ALL_OF_PVE02, pairs=False, slow=True)
def node_is_permanently_lost(cluster: Cluster) -> Operator:
    return _destroy_pve02(cluster)


@fault("cable", Layout.TWO_NODES)
def two_nodes_lost_both_links(cluster: Cluster) -> Operator:
    return _cut_cables(cluster, "pve02", 0, 1)


@fault("pve02", Layout.TWO_NODES)
def two_nodes_have_different_authkeys(cluster: Cluster) -> None:
    _change_key(cluster, "pve02")


@fault("pve02", Layout.TWO_NODES)
def one_of_two_nodes_lost_power(cluster: Cluster) -> Operator:
    return _lose_power(cluster, "pve02")


@fault("pve02 cable", Layout.TWO_NODES, pairs=False, slow=True)
def one_of_two_nodes_is_permanently_lost(cluster: Cluster) -> Operator:
    return _destroy_pve02(cluster)


@fault("qnetd", Layout.QDEVICE)
def qnetd_is_stopped(cluster: Cluster) -> None:
    cluster.model.qnetd = replace(cluster.model.qnetd, runs=False)
    connect_qdevices(cluster.model)


@fault("pve01", Layout.QDEVICE)
def qdevice_daemon_crashed(cluster: Cluster) -> None:
    units.stop(cluster.stage, "pve01", QDEVICE, _CRASH)


@fault("pve02", Layout.QDEVICE)
def corosync_is_stopped_beside_a_qdevice(cluster: Cluster) -> None:
    _stop(cluster, "pve02", COROSYNC)


@fault("pve02", Layout.QDEVICE)
def node_lost_power_beside_a_qdevice(cluster: Cluster) -> Operator:
    return _lose_power(cluster, "pve02")


@fault("pmxcfs", Layout.STANDALONE)
def standalone_pmxcfs_cannot_resolve_the_hostname(cluster: Cluster) -> Operator:
    return _break_pmxcfs(cluster, "pve01", _UNRESOLVED.format("pve01"), "add the node's name")
