"""Findings about reboots and the package upgrades that precede them."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

NEWER_KERNEL_INSTALLED = Kind(
    "RBT-I-0001",
    "a newer kernel is installed but not running",
    "The new kernel's fixes take effect only after the node is rebooted.",
    pvefleet_step("At a convenient time, reboot the nodes one at a time", TaskCall("node.reboot {nodes}")),
)

RESUME_FROM_ANOTHER_HOST = Kind(
    "RBT-I-0002",
    "the reboot must be resumed from another host",
    "The command is running on this node, or connects to the cluster through it. The node is drained last, and the "
    "run stops before the reboot because it could not verify that the node comes back.",
    pvefleet_step(
        "resume it on another node or on a workstation", TaskCall("run.resume"), condition="When the run has stopped"
    ),
)

UPGRADE_REMOVES_PROXMOX = Kind(
    "RBT-E-0003",
    "an upgrade would remove Proxmox VE",
    "apt would resolve a dependency conflict by removing proxmox-ve and the packages that run the guests. A package "
    "repository is missing, or an unsuitable one is configured.",
    native_step("Find the conflicting package on {subject}", "apt update; apt -s full-upgrade", node="{subject}"),
)

UPGRADE_IS_MAJOR = Kind(
    "RBT-E-0004",
    "an upgrade would change the major release",
    "A major upgrade of Proxmox VE or Ceph has its own upgrade guide, with pre-checks and intermediate steps.",
    manual_step("Follow the upgrade guide, or configure the package repositories for the installed release"),
    native_step(
        "Check the repositories on {subject}", "apt update; apt policy pve-manager ceph-common", node="{subject}"
    ),
)

PACKAGES_PARTLY_INSTALLED = Kind(
    "RBT-E-0005",
    "packages are only partially installed",
    "dpkg was interrupted, for example by a power failure, a full disk or an operator. No upgrade is possible until "
    "the installation is completed, and the node may fail to boot.",
    native_step(
        "Complete the installation on {subject}", "dpkg --configure -a && apt --fix-broken install", node="{subject}"
    ),
)

UPGRADE_NOT_SIMULATED = Kind(
    "RBT-E-0006",
    "the upgrade could not be simulated",
    "Without apt's simulation it is unknown whether the upgrade would remove Proxmox VE.",
    native_step("Run the simulation on {subject}", "apt -s full-upgrade", node="{subject}"),
)

UPGRADE_REMOVES_PACKAGES = Kind(
    "RBT-I-0007",
    "an upgrade would remove packages",
    "Other packages replace these packages or conflict with them. Proxmox VE itself stays installed.",
    native_step(
        "check on {subject} why apt removes it",
        "apt -s full-upgrade",
        node="{subject}",
        condition="If you need any of these packages",
    ),
)

REBOOT_NOT_NEEDED = Kind(
    "RBT-I-0008",
    "a reboot would not change the node's kernel",
    "The node already runs the kernel that it would boot. Unless you reboot it for another reason, its guests would "
    "be moved or shut down needlessly.",
    pvefleet_step(
        "", TaskCall("node.reboot {nodes} --if-needed"), condition="To skip the nodes that have nothing to do"
    ),
)
