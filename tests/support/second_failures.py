"""A lab without BMCs whose nodes fail one after the other, and guests whose disks list the writes that they have."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from lab.scenes import shell
from tests.advice.lab_backend import LabBackend
from tests.campaign.cluster import RECEIVERS, Cluster, log
from tests.journeys import operator as journeys
from tests.support.waiting import poll_until, wait_for_script
from tests.system.conftest import SETTLE_SECONDS, CommandResult, Operator

_TEMPLATE = "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"
_STORAGES = (
    "\ndir: nas\n\tpath /srv/shared/nas\n\tcontent backup\n\tshared 1\n"
    "\nlvmthin: local-lvm\n\tvgname pve\n\tthinpool data\n\tcontent images,rootdir\n"
)
_DATA_BYTES = 128
# Reading must not update the access time, which would count as a write.
_READ = f'[ ! -e "$1" ] || dd if="$1" iflag=noatime bs={_DATA_BYTES} count=1 status=none'


@dataclass(frozen=True)
class Guest:
    """A guest without ``onboot``, which therefore runs after an outage only if pvefleet starts it."""

    vmid: int
    keys: tuple[str, ...] = ("scsi0",)
    storage: str = "local-zfs"

    @property
    def is_container(self) -> bool:
        return "rootfs" in self.keys

    @property
    def program(self) -> str:
        return "pct" if self.is_container else "qm"

    def file_on(self, volume_path: str) -> str:
        """Return the file that has the guest's writes."""
        return f"{volume_path}/orders" if self.is_container else volume_path

    def disks_with(self, *writes: str) -> list[list[str]]:
        """Return the words on each disk after these *writes*."""
        return [[key, *writes] for key in self.keys]


class Site:
    """A write adds one word, such as ``replicated``, to each disk. The first word of a disk is its key."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        inventory = self.lab.hosts_toml
        inventory.write_text(re.sub(r"\[clusters\.lab\.nodes\.\w+\.bmc\]\n(?:.+\n)+", "", inventory.read_text()))
        self.workstation = Operator(inventory)
        backend = LabBackend(self.lab, self.workstation, {})
        self.operator = journeys.Operator(backend, settle_seconds=1.0, max_commands=15)

    def add_backup_and_thin_storage(self) -> None:
        shell(self.lab, self.lab.names[0], "mkdir -p /srv/shared/nas; cat >>/etc/pve/storage.cfg", stdin=_STORAGES)

    def create(self, node: str, guest: Guest) -> None:
        disks = " ".join(f"--{key} {guest.storage}:1" for key in guest.keys)
        template = _TEMPLATE if guest.is_container else ""
        shell(self.lab, node, f"{guest.program} create {guest.vmid} {template} {disks} --memory 256 --start 1")
        for key, file in self._attached(node, guest).items():
            wait_for_script(self.lab, node, f"test -e {file.removesuffix('/orders')}")
            self._store(node, file, [key])

    def replicate(self, node: str, guest: Guest, target: str = "") -> None:
        """Run the guest's job. With *target*, first create the job, with a schedule that does not repeat it."""
        if target:
            shell(self.lab, node, f"pvesr create-local-job {guest.vmid}-0 {target} --schedule yearly")
        wait_for_script(self.lab, node, f"pvesr run --id {guest.vmid}-0")

    def stall_full_transfer(self, source: str, guest: Guest, target: str) -> None:
        """Enable the guest's job. Return when *target* has the first disk, and waits for the rest of the second."""
        self.cluster.slow_down(8, ["zfs-send"])
        shell(self.lab, source, f"pvesr enable {guest.vmid}-0 && systemd-run pvesr run --id {guest.vmid}-0")
        for number in (0, 1):
            dataset = f"rpool/data/vm-{guest.vmid}-disk-{number}"
            wait_for_script(self.lab, target, f"{RECEIVERS} | grep {dataset} && zfs list {dataset}")
            # A send reads the duration when it starts.
            self.cluster.slow_down(3600, ["zfs-send"])
        self.cluster.slow_down(0)

    def roll_back_to_salvage_snapshot(self, node: str, guest: Guest) -> None:
        """Stop the guest, and return its disks to the state that the failover has saved."""
        snapshots = f"zfs list -H -o name -t snapshot | grep -E '/(vm|subvol)-{guest.vmid}-disk-.@salvage-'"
        shell(self.lab, node, f"{guest.program} stop {guest.vmid} && {snapshots} | xargs -n 1 zfs rollback -r")

    def write(self, word: str, *guests: Guest) -> None:
        for guest in guests:
            (node,) = self.running_on(guest)
            for file in self._attached(node, guest).values():
                self._store(node, file, [*self._load(node, file), word])

    def running_on(self, guest: Guest) -> list[str]:
        """Return the nodes with a process of the guest, whichever node owns it."""
        pattern = f"lxc-start .*-n {guest.vmid}" if guest.is_container else f"kvm -id {guest.vmid}"
        return [node for node in self.cluster.running if self.lab.exec(node, ["pgrep", "-f", pattern])[0] == 0]

    def problems(self, guests: Sequence[Guest], *writes: str, on: str = "") -> list[str]:
        """Return a line for each guest that does not run exactly once, and for each disk with other *writes*."""
        problems = []
        for guest in guests:
            nodes = self.running_on(guest)
            if len(nodes) != 1 or on not in ("", nodes[0]):
                problems.append(f"guest {guest.vmid} runs on {nodes}")
                continue
            for key, file in self._attached(nodes[0], guest).items():
                if (found := self._load(nodes[0], file)) != [key, *writes]:
                    problems.append(f"{key} of guest {guest.vmid} has {found}")
        return problems

    def volumes(self, node: str, guest: Guest, prefix: str = "") -> list[list[str]]:
        """Return the words on each of the guest's volumes on *node* that has the glob *prefix* before its name."""
        name = f"{'subvol' if guest.is_container else 'vm'}-{guest.vmid}-disk"
        script = f'ls -d "$(dirname "$(pvesm path {guest.storage}:{name}-0)")"/{prefix}{name}-? 2>/dev/null || :'
        return sorted(self._load(node, guest.file_on(path)) for path in shell(self.lab, node, script).split())

    def salvaged(self, node: str, guest: Guest) -> list[list[str]]:
        return self.volumes(node, guest, "salvage-*-")

    def _attached(self, node: str, guest: Guest) -> dict[str, str]:
        config = shell(self.lab, node, f"{guest.program} config {guest.vmid}")
        volumes = dict(re.findall(rf"(?m)^(\w+): ({guest.storage}:[^,\n]+)", config))
        return {key: guest.file_on(shell(self.lab, node, f"pvesm path {volumes[key]}").strip()) for key in guest.keys}

    def _load(self, node: str, file: str) -> list[str]:
        return shell(self.lab, node, _READ, file).replace("\0", "").split()

    def _store(self, node: str, file: str, words: Sequence[str]) -> None:
        text = " ".join(words).ljust(_DATA_BYTES)
        shell(self.lab, node, 'dd of="$1" conv=notrunc,fsync status=none', file, stdin=text)

    def fail(self, node: str) -> None:
        self.cluster.cut_power(node)
        self.operator.off[node] = "plug pulled"
        self.cluster.on_any_node("corosync-quorumtool -s | grep -q '^Total votes: *2$'")

    def repair(self, node: str) -> None:
        del self.operator.off[node]
        self.lab.start(node)
        self.cluster.wait_until_formed()
        self.workstation.until(others=True, states={node: "online"})
        log(f"{node} has returned")

    def status_with(self, code: str) -> CommandResult:
        """Return the status as soon as it has a finding with *code*."""
        status = poll_until(self.workstation.status, lambda status: code in dict(status.findings), SETTLE_SECONDS)
        assert code in dict(status.findings), status.findings
        return status

    def type(self, command: str) -> int:
        """Type one command, answer its prompts, and return its exit code."""
        self.operator._typed = command
        exit_code, lines = self.operator.backend.on_terminal(command, self.operator._answer)
        log("\n  ".join((f"$ {command}", *lines)))
        return exit_code

    def reach(self, goal: journeys.Goal) -> None:
        """Follow the last lines until *goal* holds."""
        log(f"\n{self.operator.reach(goal)}")

    def follow(self) -> None:
        """Follow the last lines to their end."""
        log(f"\n{self.operator.follow()}")

    def follow_to_ok(self) -> None:
        self.follow()
        status = poll_until(self.workstation.status, lambda status: status.exit == 0, SETTLE_SECONDS / 2)
        assert status.exit == 0, status.findings
