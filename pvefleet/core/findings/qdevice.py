"""Findings about setting up and removing a QDevice: prerequisites and leftovers."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

ODD_NUMBER_OF_NODES = Kind(
    "QNT-E-0001",
    "QDevice is not supported with an odd number of nodes",
    "An odd number of votes cannot split evenly. The QDevice would get one vote fewer than there are nodes, so no "
    "node could fail while the QDevice is down. Proxmox VE does not support this setup.",
    manual_step("Run the cluster without a QDevice, or add a node first"),
    pvefleet_step("Check which nodes could join", TaskCall("cluster.preflight")),
)

OFFLINE_NODE_BLOCKS_QDEVICE = Kind(
    "QNT-E-0002",
    "offline node blocks the QDevice change",
    "Proxmox VE sets up and removes a QDevice on all nodes at once, and refuses to do so while a node is offline.",
    manual_step("Bring {subject} back online"),
    pvefleet_step(
        "remove it from the cluster",
        TaskCall("cluster.remove {subject} --dead"),
        condition="If it has failed permanently",
    ),
)

OTHER_QDEVICE = Kind(
    "QNT-E-0003",
    "another QDevice is already configured",
    "A cluster can have only one QDevice.",
    pvefleet_step("Remove the existing QDevice first", TaskCall("cluster.qdevice-remove")),
)

QDEVICE_NOT_INSTALLED = Kind(
    "QNT-E-0004",
    "corosync-qdevice is not installed",
    "A QDevice requires the corosync-qdevice package on every node.",
    native_step(
        "Pass --install, or install the package on {subject}", "apt install corosync-qdevice", node="{subject}"
    ),
)

NO_LOGIN_AT_QNETD = Kind(
    "QNT-E-0005",
    "no node can log in to the QNetd server",
    "A node must exchange certificates with the QNetd server over SSH as root. The setup is non-interactive, so it "
    "cannot enter a password or confirm a host key.",
    native_step(
        "Install a node's key using the server's root password, on any node", "ssh-copy-id root@{subject}", node=""
    ),
    pvefleet_step(
        "",
        TaskCall("cluster.trust --qnetd {subject}"),
        condition="Alternatively, if your own SSH key can log in to the server",
    ),
)

QNETD_NOT_RUNNING = Kind(
    "QNT-E-0006",
    "corosync-qnetd is not running",
    "corosync-qnetd is the service on the external server that provides the QDevice vote.",
    native_step(
        "Pass --install, or install and start the service on {subject}",
        "apt install corosync-qnetd && systemctl enable --now corosync-qnetd",
        node="{subject}",
    ),
)

QNETD_UNREACHABLE = Kind(
    "QNT-E-0007",
    "node cannot reach the QNetd server",
    "The node must connect to TCP port 5403 on the QNetd server. Otherwise it does not get the QDevice vote that the "
    "other nodes get.",
    manual_step("Open the port in the server's firewall and in any firewall in between"),
    native_step("Test the connection on {subject}", "nc -zv {server} 5403", node="{subject}"),
)

QNETD_IN_CLUSTER = Kind(
    "QNT-E-0008",
    "QNetd server is part of the cluster",
    "The QNetd server would fail together with the cluster that it should protect. A node already has a vote, and a "
    "guest depends on a working cluster.",
    manual_step("Use a host outside the cluster; a small host on a slower connection is sufficient"),
    pvefleet_step("Replace IP with its address", TaskCall("cluster.qdevice-setup IP --install")),
)

QNETD_HAS_UNKNOWN_CLIENT = Kind(
    "QNT-W-0009",
    "QNetd server has an unknown client with this cluster's name",
    "QNetd identifies clusters by name and nodes by ID. A removed node that is still running, or another cluster with "
    "the same name, can prevent this cluster from getting the QDevice vote.",
    native_step(
        "disable the daemon on that node",
        "systemctl disable --now corosync-qdevice",
        node="",
        condition="If the client is a removed node",
    ),
    remark("Another cluster with the same name needs its own QNetd server"),
    pvefleet_step("List the server's clients", TaskCall("cluster.qdevice-status")),
    acceptable=True,
)

NO_ADDRESS_ON_LINK_0 = Kind(
    "QNT-E-0010",
    "node has no address on corosync link 0",
    "corosync-qdevice reads the node's own address from ring0_addr and fails if that setting is missing.",
    manual_step('Add an address for link 0 to each node\'s "links" in hosts.toml'),
    pvefleet_step("Then add the link", TaskCall("cluster.add-link --link 0")),
)

QNETD_USED_BY_OTHERS = Kind(
    "QNT-E-0011",
    "other clusters use the QNetd server",
    "If corosync-qnetd is removed from the server, the other clusters lose their QDevice vote and may lose quorum.",
    manual_step(
        "delete their certificates (/etc/corosync/qnetd/nssdb/cluster-NAME.crt) from {subject}",
        condition="If those clusters no longer exist",
    ),
    pvefleet_step("remove the QDevice without --purge-host", TaskCall("cluster.qdevice-remove"), condition="Otherwise"),
)

QDEVICE_LEFTOVERS = Kind(
    "QNT-W-0012",
    "node has leftovers of a previous QDevice",
    "The cluster has no QDevice, but the node still has QDevice certificates or the daemon. These leftovers make "
    "pvecm qdevice setup fail.",
    pvefleet_step("Remove the leftovers", TaskCall("cluster.qdevice-remove")),
)

QNETD_CERTIFICATE_EXISTS = Kind(
    "QNT-W-0013",
    "QNetd server already has a certificate for this cluster name",
    "This cluster has no QDevice, so the certificate belongs to an earlier QDevice or to another cluster with the "
    "same name that is currently disconnected. The server cannot distinguish two such clusters, and neither would get "
    "its vote reliably.",
    remark("No action is needed if this cluster has used this QNetd server before"),
    manual_step("use a different server", condition="Otherwise"),
    pvefleet_step("Show the QDevice status", TaskCall("cluster.qdevice-status")),
)
