"""Reboots, and the updates that come with them."""

from __future__ import annotations

from pvefleet.findings.kind import Kind

KERNEL_WAITS = Kind(
    "RBT-I-0001",
    "a newer kernel waits for a reboot",
    "It is installed, and what it mends is not mended until the node has booted it.",
    "When it suits you, one after another: fab node.reboot {nodes}",
)

GOES_ON_ELSEWHERE = Kind(
    "RBT-I-0002",
    "the reboot goes on from another machine",
    "This command runs on the node, or reaches the cluster through it. It empties the node last and stops before that "
    "goes down: somebody has to see it come back.",
    "Once it has stopped, on another node or a workstation: fab run.resume",
)

UPGRADE_REMOVES_PROXMOX = Kind(
    "RBT-E-0003",
    "an upgrade would remove Proxmox VE",
    "apt would solve a conflict by removing proxmox-ve, and with it what runs the guests. A package source is missing, "
    "or one too many is there.",
    "See which package is in its way. On {subject}: apt update; apt -s full-upgrade",
)

UPGRADE_IS_MAJOR = Kind(
    "RBT-E-0004",
    "an upgrade would bring another major release",
    "A major release of Proxmox VE or Ceph has a guide of its own, with checks before and steps in between.",
    "Follow that guide, or have the package sources name the release that runs. Which ones they are, on {subject}: apt "
    "update; apt policy pve-manager ceph-common",
)

PACKAGES_HALF_DONE = Kind(
    "RBT-E-0005",
    "packages are half installed",
    "dpkg was stopped in the middle: by a power cut, a full disk, or somebody. Nothing can be upgraded before that is "
    "brought to its end, and the node may not boot.",
    "On {subject}: dpkg --configure -a && apt --fix-broken install",
)

UPGRADE_NOT_KNOWN = Kind(
    "RBT-E-0006",
    "apt does not say what an upgrade would do",
    "Without that nobody knows whether Proxmox VE would still be there afterwards.",
    "On {subject}: apt -s full-upgrade",
)

PACKAGES_GO = Kind(
    "RBT-I-0007",
    "an upgrade would remove packages",
    "Others take their place, or are in conflict with them. Proxmox VE itself stays.",
    "If you need one of them, see why it goes. On {subject}: apt -s full-upgrade",
)
