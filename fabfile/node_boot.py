"""The ``node`` task that checks the next boot."""

from pvefleet.app.task import fleet


@fleet(name="check-boot", positional=("node",), reads=True, local=True)
def check_boot(c):
    """Find obstacles to a node's next boot.

    Checks the kernel and initrd, the boot menu and free space in /boot and on
    each ESP, DKMS modules, /etc/fstab, systemd ordering cycles, the network
    configuration and NIC names, the host name, encrypted datasets, and guests
    without onboot or HA. Checks all nodes unless you name some, and makes no
    changes. No check can prove that a node will boot.
    Exit codes: 0 nothing found, 4 a risk or an unread source, 5 a certain
    failure, 11 unreachable, 13 unparsable.

      pvefleet node.check-boot pve02
    """
    from pvefleet.diagnosis.boot_check.report import SECTIONS, boot_check_report

    return boot_check_report(c.fleet.facts(*SECTIONS), [target.name for target in c.fleet.targets])
