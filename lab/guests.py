"""The sample guests of a lab: VMs and containers that are distributed over the nodes, some of them running."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from lab.errors import LabError
from lab.machine import Machine
from lab.site import Site

FIRST_VMID = 100
_NAMES = ("web", "db", "mail", "dns", "proxy", "ci", "files", "chat")
_TEMPLATE = "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"
_VM_OPTIONS = ("--ostype", "l26", "--net0", "virtio,bridge=vmbr0", "--scsi0", "local-zfs:8")
_CT_OPTIONS = ("--unprivileged", "1", "--net0", "name=eth0,bridge=vmbr0,ip=dhcp", "--rootfs", "local-zfs:4")


@dataclass(frozen=True, slots=True)
class SampleGuest:
    """The specification of a sample guest.

    Attributes:
        vmid: the guest's VMID.
        kind: the command that creates the guest, ``qm`` or ``pct``.
        name: the VM's name or the container's host name.
        running: whether the guest is started.
    """

    vmid: int
    kind: str
    name: str
    running: bool

    def commands(self) -> Iterator[list[str]]:
        """Yield the native commands that create the guest and, if required, start it."""
        if self.kind == "qm":
            yield [
                "qm",
                "create",
                str(self.vmid),
                "--name",
                self.name,
                "--cores",
                "2",
                "--memory",
                "1024",
                *_VM_OPTIONS,
            ]
        else:
            yield ["pct", "create", str(self.vmid), _TEMPLATE, "--hostname", self.name, "--memory", "512", *_CT_OPTIONS]
        if self.running:
            yield [self.kind, "start", str(self.vmid)]


def sample(count: int) -> tuple[SampleGuest, ...]:
    """Return the first *count* sample guests. Of every three, two are VMs and two are running."""
    return tuple(
        SampleGuest(
            vmid=FIRST_VMID + number,
            kind="pct" if number % 3 == 2 else "qm",
            name=f"{_NAMES[number % len(_NAMES)]}{number // len(_NAMES) + 1:02}",
            running=number % 3 != 1,
        )
        for number in range(count)
    )


def create(site: Site) -> int:
    """Create the sample guests, on all nodes in parallel, and return their number.

    Raises:
        LabError: a command failed.
    """
    guests = sample(site.spec.guests)
    machines = list(site.machines.values())
    guests_by_node = {machine.spec.name: guests[number :: len(machines)] for number, machine in enumerate(machines)}

    def create_guests(machine: Machine) -> None:
        for guest in guests_by_node[machine.spec.name]:
            for argv in guest.commands():
                result = machine.run(argv, timeout=60)
                if result.returncode != 0:
                    stderr = result.stderr.decode(errors="replace").strip()
                    raise LabError(f"{' '.join(argv)} failed on {machine.spec.name}: {stderr}")

    site.on_all(create_guests)
    return len(guests)
