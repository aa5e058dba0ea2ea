"""Findings about a node's next boot. A certain failure is critical and stops a reboot; a risk does not."""

from __future__ import annotations

from pvefleet.core.advice import manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

KERNEL_INCOMPLETE = Kind(
    "BOT-E-0001",
    "the kernel for the next boot is incomplete",
    "The kernel image, its initrd or its modules are missing. The usual causes are a full /boot, an interrupted "
    "upgrade and a kernel cleanup script. The boot would stop before the network is up.",
    manual_step("Free space in /boot if necessary"),
    native_step("Then rebuild the initrd on {subject}", "update-initramfs -c -k {kernel}", node="{subject}"),
    acceptable=True,
)

LOADER_BROKEN = Kind(
    "BOT-E-0002",
    "the boot loader cannot start its default kernel",
    "The boot menu is empty, or its default entry needs a file that is missing or truncated. No ESP has a working "
    "default entry, so the boot would stop in the boot loader or with a kernel panic.",
    native_step("Rewrite the ESPs, and read the errors, on {subject}", "proxmox-boot-tool refresh", node="{subject}"),
    acceptable=True,
)

LOADER_OUT_OF_SYNC = Kind(
    "BOT-W-0003",
    "a boot menu or ESP is out of sync",
    "The boot menu or an ESP does not match /boot. Depending on the disk that the firmware chooses, the node may "
    "start an old kernel or none.",
    native_step("Rewrite the ESPs, and read the errors, on {subject}", "proxmox-boot-tool refresh", node="{subject}"),
)

BOOT_SPACE_LOW = Kind(
    "BOT-W-0004",
    "/boot or an ESP has no space for another kernel",
    "The next kernel upgrade or initrd update would fail, and can leave an incomplete kernel behind.",
    manual_step("Remove old kernels, but keep the running one"),
    native_step("Review the list before you confirm, on {subject}", "apt autoremove", node="{subject}"),
)

DKMS_MODULE_MISSING = Kind(
    "BOT-W-0005",
    "a DKMS module is not installed for the next kernel",
    "The module is installed for the running kernel only. Devices and guests that need it may not work after the boot.",
    native_step(
        "Install the kernel headers and build the modules on {subject}",
        "apt install proxmox-headers-{kernel} && dkms autoinstall -k {kernel}",
        node="{subject}",
    ),
)

FSTAB_DEVICE_MISSING = Kind(
    "BOT-E-0006",
    "a required device in /etc/fstab does not exist",
    "systemd waits 90 seconds for a device, or fails to mount a ZFS dataset or an image file. It then enters emergency "
    "mode, without SSH.",
    native_step(
        "Correct or remove the entry, or add the option nofail, on {subject}", "nano /etc/fstab", node="{subject}"
    ),
    acceptable=True,
)

FSTAB_RISK = Kind(
    "BOT-W-0007",
    "an entry in /etc/fstab may disturb the boot",
    "A missing swap device delays the boot. A network block device is not available when local disks are mounted. "
    "While /boot or /boot/efi is not mounted, upgrades do not reach the boot loader.",
    native_step("Correct the entry on {subject}", "nano /etc/fstab", node="{subject}"),
)

_SHOW_ORDERING = native_step(
    "Show the units on {subject}",
    "systemctl show -p FragmentPath,DropInPaths,After,Before -- {units}",
    node="{subject}",
)

ESSENTIAL_ORDERING_CYCLE = Kind(
    "BOT-E-0008",
    "essential systemd units form an ordering cycle",
    "systemd breaks the cycle at boot by not starting a unit, which can differ from boot to boot. The cycle involves "
    "the early boot, the network or Proxmox VE itself.",
    manual_step("Remove the After= or Before= setting that closes the cycle, usually in a unit that you added"),
    remark("A mount that needs a service requires _netdev"),
    _SHOW_ORDERING,
    acceptable=True,
)

ORDERING_CYCLE = Kind(
    "BOT-W-0009",
    "systemd units form an ordering cycle",
    "systemd breaks the cycle at boot by not starting one of the units.",
    manual_step("Remove the After= or Before= setting that closes the cycle"),
    _SHOW_ORDERING,
)

NETWORK_LOST = Kind(
    "BOT-E-0010",
    "a network in use would be down after the boot",
    "The network configuration of the next boot lacks an address of the node, or uses only NICs that would be "
    "missing, renamed or without a driver. A pending interfaces.new replaces the configuration at boot, unchecked.",
    native_step("Correct the configuration on {subject}", "nano {file}", node="{subject}"),
    acceptable=True,
)

NETWORK_RISK = Kind(
    "BOT-W-0011",
    "the network configuration of the next boot has a flaw",
    "It names a NIC that would be missing, or it contains changes that have never been applied.",
    native_step("Review the configuration on {subject}", "nano {file}", node="{subject}"),
)

NIC_NAMES_NOT_PINNED = Kind(
    "BOT-I-0012",
    "NIC names are not pinned before a kernel change",
    "A new kernel or driver can rename a NIC, which cannot be predicted. The node then boots without its network.",
    manual_step("Keep a console available for the reboot"),
    native_step(
        "Since Proxmox VE 9, you can pin the names on {subject}",
        "pve-network-interface-pinning generate",
        node="{subject}",
    ),
)

HOSTNAME_BREAKS_PMXCFS = Kind(
    "BOT-E-0013",
    "the host name would be wrong after the boot",
    "pve-cluster does not start unless the name in /etc/hostname resolves to an address that is not a loopback "
    "address. Under another name, the node no longer finds its guests.",
    native_step("Correct the files on {subject}", "nano /etc/hostname /etc/hosts", node="{subject}"),
    acceptable=True,
)

HOSTNAME_NEEDS_DNS = Kind(
    "BOT-W-0014",
    "the host name is not in /etc/hosts",
    "The name resolves only through another source, such as DNS. pve-cluster does not start if that source is "
    "unavailable at boot, for example because it is a guest.",
    native_step("Add the node's address and name on {subject}", "nano /etc/hosts", node="{subject}"),
)

CLOUD_INIT_MAY_RENAME = Kind(
    "BOT-I-0015",
    "cloud-init may change the host name at boot",
    "cloud-init is active on the node itself, and can rewrite /etc/hostname and /etc/hosts.",
    native_step(
        "disable it on {subject}",
        "touch /etc/cloud/cloud-init.disabled",
        node="{subject}",
        condition="If the node does not need cloud-init",
    ),
)

ROOT_NEEDS_KEY = Kind(
    "BOT-E-0016",
    "the boot would wait for an encryption key",
    "The root file system is encrypted, and nothing supplies its key. The node stays offline until you unlock it.",
    manual_step("Accept this risk only if you can enter the key on the node's console"),
    native_step("Show the key's source on {subject}", "zfs get keylocation {dataset}", node="{subject}"),
    acceptable=True,
)

DATASET_STAYS_LOCKED = Kind(
    "BOT-W-0017",
    "encrypted datasets may stay locked after the boot",
    "A boot discards ZFS keys. Guests cannot start on the datasets or migrate to them until the keys are loaded.",
    pvefleet_step(
        "load the keys", TaskCall("runbook.run encrypted-datasets --set node={subject}"), condition="After the boot"
    ),
)

GUESTS_STAY_OFF = Kind(
    "BOT-I-0018",
    "running guests would not start after a boot",
    "The guests have neither the onboot option nor HA. node.reboot brings them back, but after any other reboot "
    "they stay off.",
    native_step(
        "set the option on {subject}",
        "{program} set {vmid} --onboot 1",
        node="{subject}",
        condition="To start a guest at boot",
    ),
)

MOUNT_NOT_AT_BOOT = Kind(
    "BOT-W-0019",
    "a guest needs a file system that no boot mounts",
    "A guest that onboot or HA starts has a disk, a snippet or a bind mount on a file system that is mounted now. "
    "Neither /etc/fstab nor an enabled unit mounts that file system, so the guest's start may fail after a boot.",
    native_step("Add {mount} with the option nofail, on {subject}", "nano /etc/fstab", node="{subject}"),
)
