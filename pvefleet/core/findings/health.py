"""Findings about the nodes' health: clocks, versions, name resolution and services."""

from __future__ import annotations

from pvefleet.core.advice import Effect, manual_step, native_step, pvefleet_step
from pvefleet.core.failure import ObjectKind
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

CLOCK_OUT_OF_SYNC = Kind(
    "CLK-W-0001",
    "clock is out of sync",
    "The clock of a node, or of the workstation, differs from most nodes' clocks by more than the policy allows. If no "
    "two nodes agree, the workstation is the reference. Log timestamps, replica ages and certificate validity checks "
    "are unreliable.",
    native_step("Check the time synchronization on {subject}", "chronyc tracking", node="{subject}"),
    acceptable=True,
)

PVE_VERSIONS_DIFFER = Kind(
    "VER-W-0001",
    "nodes run different Proxmox VE versions",
    "Mixed versions are acceptable only during an upgrade. Guests can be migrated from an older version to a newer "
    "one, but not back.",
    manual_step("Finish the upgrade, one node at a time"),
    native_step("Start on {node}", "apt update && apt full-upgrade", node="{node}"),
    acceptable=True,
)

RELEASE_OUT_OF_SUPPORT = Kind(
    "VER-I-0003",
    "Proxmox VE release is out of support",
    "Proxmox publishes no security updates for this release any more.",
    pvefleet_step("Plan the upgrade", TaskCall("runbook.show upgrade-8-to-9")),
)

RELEASE_UNTESTED = Kind(
    "VER-I-0004",
    "Proxmox VE release is newer than the tested ones",
    "No command is refused because of this, but the native commands may behave in ways that pvefleet does not know.",
    manual_step("Read each plan before you confirm it, and upgrade pvefleet when a newer version is available"),
    pvefleet_step("List the nodes' versions", TaskCall("cluster.nodes")),
)

NTP_NOT_SYNCHRONIZED = Kind(
    "CLK-W-0002",
    "clock is not synchronized by NTP",
    "The kernel reports that the node's clock is not synchronized, so the clock will drift.",
    native_step(
        "Enable time synchronization on {subject}", "systemctl enable --now chrony; chronyc tracking", node="{subject}"
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

COROSYNC_VERSIONS_DIFFER = Kind(
    "VER-W-0002",
    "nodes run different corosync versions",
    "Corosync does not support reloading the configuration while the nodes run different versions.",
    manual_step("Finish the upgrade, one node at a time"),
    native_step("Start on {node}", "apt update && apt full-upgrade", node="{node}"),
    acceptable=True,
)

HOSTNAME_RESOLVES_WRONG = Kind(
    "NAM-W-0001",
    "hostname does not resolve to the node's own address",
    "pve-cluster does not start if the hostname resolves to a loopback address or does not resolve. Other nodes may "
    "connect to the wrong address.",
    native_step(
        "Correct the node's entry in /etc/hosts and remove any 127.0.1.1 entry, on {subject}",
        "nano /etc/hosts",
        node="{subject}",
    ),
    acceptable=True,
    fails=ObjectKind.NETWORK,
)

NAME_RESOLVES_DIFFERENTLY = Kind(
    "NAM-W-0002",
    "hostname resolves differently on different nodes",
    "The name resolves to different addresses, so connections by name can reach the wrong host. Another node's name "
    "need not resolve at all, unless corosync.conf uses it as a link address.",
    manual_step("Make /etc/hosts or DNS consistent on all nodes"),
    pvefleet_step("Compare the results", TaskCall("-H {nodes} cluster.exec -- getent hosts {subject}")),
    acceptable=True,
)

SERVICE_DOWN = Kind(
    "SVC-W-0001",
    "service is not running",
    "A Proxmox VE service is not active on the node.",
    native_step(
        "Start the service and check its log on {subject}",
        "systemctl start {unit}; journalctl -u {unit} -n 50",
        node="{subject}",
        effect=Effect.STARTS_UNIT,
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

STATUS_DAEMON_STALLED = Kind(
    "SVC-W-0003",
    "pvestatd has stopped updating",
    "pvestatd is running, but has published no status for two minutes. It usually waits for a storage, a container or "
    "a metric server. The web interface shows question marks for the node and its guests.",
    native_step(
        "Find the process that pvestatd waits for, on {subject}", "systemctl status pvestatd", node="{subject}"
    ),
    acceptable=True,
    fails=ObjectKind.SERVICE,
)

HA_SERVICES_STOPPED = Kind(
    "SVC-I-0002",
    "HA services are stopped",
    "The HA services are not running. This has no effect as long as no HA resource is configured.",
    pvefleet_step(
        "enable the HA services",
        TaskCall("-H {nodes} cluster.exec -- systemctl enable --now pve-ha-crm pve-ha-lrm"),
        condition="Before you add an HA resource",
    ),
    acceptable=True,
)

LOGINS_DEPEND_ON_PMXCFS = Kind(
    "PRE-I-0001",
    "SSH key login depends on pmxcfs",
    "sshd reads root's authorized keys only from /etc/pve. If pmxcfs stops or hangs, SSH key login to the node fails.",
    pvefleet_step("Install your SSH public key outside /etc/pve", TaskCall("-H {subject} node.prepare")),
    acceptable=True,
)
